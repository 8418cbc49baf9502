"""Ray asks for a worker -> it is forked from a process that has imported torch, Ray and the stages

Ray runs this file in place of Python, with a list of modules and the worker's command (`py_executable` of a runtime environment). The first
worker's process imports these modules, and forks that worker and all later ones; it ends with the raylet.

No preloaded module may define an actor, so none may import Ray Serve or Ray Train. That draws Ray's first random id, and workers that are
forked after it would draw equal ids and get each other's answers.
"""

import fcntl
import gc
import json
import os
import runpy
import select
import shlex
import signal
import socket
import sys
import traceback
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from importlib import import_module
from pathlib import Path

# What the workers of a server have in common. An architecture names what its stages import besides.
PRELOADED = (
    *("ray", "fastapi", "grpc", "pandas", "pyarrow.json", "pydantic.v1", "opentelemetry.sdk.trace"),  # Ray Serve imports these
    *("anyio._backends._asyncio", "uvicorn.protocols.http.auto", "uvicorn.protocols.websockets.auto", "httpcore2"),
    *(f"deployments.stage.{name}" for name in ("stage_thread", "step_cache", "weight_swap", "publish")),
    *("deployments.api.request_reader", "deployments.storage.stores", "aiprod_components.stages.reward"),
)
SERVE = "--serve"
FLAGS = ("-s", "-S")  # of the Python that started Ray, which begin a worker's command


def runtime_env(folder: Path, modules: Iterable[str]) -> dict[str, str]:
    """Return Ray's options for workers forked after an import of `modules`; their sockets lie in `folder`, a private one with a short path.

    With a GPU there are none, since a CUDA that an import has touched does not survive a fork.
    """
    if sys.platform != "linux" or any(Path("/dev").glob("nvidia*")) or Path("/dev/kfd").exists():
        return {}
    return {"py_executable": shlex.join([sys.executable, "-I", "-S", __file__, str(folder), ",".join(modules)])}


def start_worker(folder: Path, modules: str, command: list[str]) -> None:
    """Have the worker forked by its environment's server, or become that server."""
    flags, command = [each for each in command if each in FLAGS], [each for each in command if each not in FLAGS]
    # Imports read the environment (the raylet, the job, where modules lie), so workers share them only where theirs is the same.
    path = folder / sha256(repr(sorted(os.environ.items())).encode()).hexdigest()[:16]
    with path.with_suffix(".lock").open("w") as lock, socket.socket(socket.AF_UNIX) as server:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            server.connect(str(path))
        except OSError:
            os.set_inheritable(lock.fileno(), True)  # the server unlocks it when it is ready
            os.execv(sys.executable, [sys.executable, *flags, "-P", __file__, SERVE, str(path), str(lock.fileno()), modules, *command])
        socket.send_fds(server, [b"."], [0, 1, 2])
        server.sendall(json.dumps(command).encode())


def serve(path: Path, lock: int, modules: Iterable[str], command: list[str]) -> None:
    """Fork a worker for this command and for each that is sent, until the raylet has ended."""
    for module in modules:
        with suppress(ImportError):  # some come with extras
            import_module(module)
    gc.collect()
    gc.freeze()  # a collection would write to, and so copy, the pages that workers share
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    raylet = os.pidfd_open(int(os.environ["RAY_RAYLET_PID"]))
    path.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen(128)
        os.close(lock)
        own = (listener.fileno(), raylet)
        _fork(command, files=[], inherited=own)
        while raylet not in select.select(own, [], [])[0]:
            with listener.accept()[0] as client:
                _, files, _, _ = socket.recv_fds(client, 1, 3)
                with client.makefile("rb") as stream:
                    _fork(json.load(stream), files=files, inherited=(*own, client.fileno()))
            for file in files:
                os.close(file)


def _fork(command: list[str], *, files: list[int], inherited: tuple[int, ...]) -> None:
    """Run a worker's command in a child whose standard streams are `files`."""
    if os.fork():
        return
    code = 1
    try:
        # A raylet ends a worker with its whole process group. Not a session: Linux may share cores among those, whatever the priorities.
        os.setpgid(0, 0)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for number, file in enumerate(files):
            os.dup2(file, number)
        for file in (*files, *inherited):
            os.close(file)
        sys.argv = command
        sys.path.insert(0, str(Path(command[0]).parent))
        runpy.run_path(command[0], run_name="__main__")
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 1
    except BaseException:  # noqa: BLE001 - nothing may return into the server's loop
        traceback.print_exc()
    finally:
        os._exit(code)


if __name__ == "__main__":
    if sys.argv[1] == SERVE:
        serve(Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4].split(","), sys.argv[5:])
    else:
        start_worker(Path(sys.argv[1]), sys.argv[2], sys.argv[3:])
