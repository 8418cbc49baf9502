"""the blocking client works wherever it is called: in a running event loop, in threads, after a fork, and without being closed"""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from aiprod_client import Client, VideoEvent
from tests.support.served import Server


def test_a_notebook_s_running_loop_does_not_matter(server: Server) -> None:
    async def cell():
        with Client(server.url) as client:
            job = client.create("a red ball")
            first = next(client.stream(job))  # left early
            assert isinstance(first, VideoEvent)
            return [first.job.id == job.id, client.wait(job).status]

    assert asyncio.run(cell(), debug=True) == [True, "completed"]


def test_threads_share_a_client(server: Server) -> None:
    with Client(server.url) as client, ThreadPoolExecutor(4) as threads:
        jobs = list(threads.map(client.create, ["a red ball"] * 8))
        assert [job.status for job in threads.map(client.wait, jobs)] == ["completed"] * 8


def test_a_forked_process_goes_on_with_the_client(server: Server) -> None:
    """In an interpreter of its own: this one has the server's threads, and a fork copies the locks that they hold."""
    code = f"""if True:
        import os
        from aiprod_client import Client
        with Client({server.url!r}) as client:
            client.models()
            if os.fork() == 0:
                print(client.wait(client.create("a red ball")).status, flush=True)
                os._exit(0)
            os.wait()"""
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True).stdout == "completed\n"


def test_an_interpreter_ends_with_clients_and_streams_left_open(server: Server) -> None:
    code = f"""if True:
        from aiprod_client import Client
        client = Client({server.url!r})
        events = client.stream(client.create("a red ball"))
        next(events)
        Client({server.url!r}).models()"""
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=30, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


def test_importing_the_client_loads_neither_torch_nor_ray() -> None:
    code = "import sys, aiprod_client; print(*{'torch', 'ray', 'numpy', 'grpc', 'typer'} & sys.modules.keys())"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "\n"
