"""Fork the workers of a test's cluster from one process, so that torch is imported once.

The product starts plain workers. Tests start dozens, each with 5 to 15 s of imports.

The fork server is ready before Ray starts, so none of Ray's time limits covers its imports. It does
not import Ray, which reads a worker's own environment at that moment. Ray runs this file in place
of Python (`py_executable`); if the server is gone, the worker starts as a plain one.
"""

import gc
import json
import os
import runpy
import select
import shlex
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import NoReturn

SERVE = "--serve"
STREAMS = (0, 1, 2)


@contextmanager
def forking(folder: Path, modules: Iterable[str]) -> Iterator[dict[str, str]]:
    """Yield Ray's `runtime_env` for workers that have imported `modules`.

    The socket lies in `folder`, whose path must be short.
    """
    has_gpu = any(Path("/dev").glob("nvidia*")) or Path("/dev/kfd").exists()
    if sys.platform != "linux" or has_gpu:  # CUDA does not survive a fork
        yield {}
        return
    address = str(folder / "fork")
    command = [sys.executable, "-P", __file__, SERVE, address, *modules]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout and b"ready\n" in server.stdout, "the fork server ended; its error is on stderr"
            yield {"py_executable": shlex.join([sys.executable, "-I", "-S", __file__, address])}
        finally:
            server.kill()


def start_worker(address: str, command: list[str]) -> None:
    """Send the worker's command, environment and streams to the server."""
    with socket.socket(socket.AF_UNIX) as server:
        has_python_flags = command[0].startswith("-")
        if has_python_flags or server.connect_ex(address):
            os.execv(sys.executable, [sys.executable, *command])
        socket.send_fds(server, [b"."], STREAMS)
        server.sendall(json.dumps([command, dict(os.environ)]).encode())


def serve(address: str, modules: Iterable[str]) -> None:
    """Fork a worker for each connection, until the tests' process ends and so closes stdin."""
    gc.disable()
    for module in modules:
        import_module(module)
        assert "ray" not in sys.modules, f"{module} imports Ray; leave it out"
    gc.freeze()  # a collection would write to, and so copy, the pages that workers share
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.create_server(address, family=socket.AF_UNIX) as listener:
        os.write(1, b"ready\n")
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            with listener.accept()[0] as client:
                if os.fork() == 0:
                    listener.close()
                    _run_worker(client)


def _run_worker(client: socket.socket) -> NoReturn:
    code = 1
    try:
        os.setpgid(0, 0)  # a raylet ends a worker with its whole process group
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        _, files, _, _ = socket.recv_fds(client, 1, len(STREAMS))
        for stream, file in zip(STREAMS, files, strict=True):
            os.dup2(file, stream)
            os.close(file)
        with client, client.makefile("rb") as sent:
            sys.argv, environment = json.load(sent)
        os.environ.update(environment)
        runpy.run_path(sys.argv[0], run_name="__main__")
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 1
    except BaseException:  # noqa: BLE001 - nothing may return into the server's loop
        traceback.print_exc()
    finally:
        os._exit(code)


if __name__ == "__main__":
    if sys.argv[1] == SERVE:
        serve(sys.argv[2], sys.argv[3:])
    else:
        start_worker(sys.argv[1], sys.argv[2:])
