"""Run an object in a child process, and call its methods through a pipe.

The checks of `aiprod doctor --gpu` run in such a child process. The checks that use several GPUs also start their
ranks as child processes, whereas a server starts its ranks as Ray actors.
"""

import faulthandler
import multiprocessing
import multiprocessing.connection
import os
import signal
from contextlib import suppress
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from aiprod_components.errors import UnavailableError

SPAWN_CONTEXT = multiprocessing.get_context("spawn")  # CUDA does not survive a fork
LOG_TAIL_CHARACTERS = 4000  # characters from the end of the child's log that an error includes
EXIT_SECONDS = 10.0  # seconds that an idle child gets to exit before it is killed


class ChildError(UnavailableError):
    """The child process has ended, or does not respond. `output` is the end of its log."""

    def __init__(self, message: str, *, output: str = "") -> None:
        super().__init__(message)
        self.output = output or message


class Child:
    """Runs an object in a new process. The process builds the object by calling a factory with `arguments`.

    `factory_path` is its import path, `package.module:name`. If `log` is given, the child's output goes to that file. The child
    then also gets its own process group, so that `Child.end` kills the processes that the child has started too.
    """

    def __init__(self, factory_path: str, *arguments: Any, log: Path | None = None) -> None:
        self._pipe, child_end = SPAWN_CONTEXT.Pipe()
        self._process = SPAWN_CONTEXT.Process(target=_serve_calls, args=(child_end, log, factory_path, arguments))
        self._log = log
        # multiprocessing starts `python -c`. Without this variable, the child would import modules from the current folder.
        os.environ["PYTHONSAFEPATH"] = "1"
        self._process.start()
        child_end.close()
        self._pending_replies = 1  # the first reply says that the object is built

    def send(self, method: str, *arguments: Any) -> None:
        """Call a method of the object, without waiting for the result."""
        with suppress(OSError):  # if the child has ended, `wait` reports that
            self._pipe.send((method, arguments))
        self._pending_replies += 1

    def wait(self, timeout: float | None) -> Any:
        """Wait until all calls have returned, and return the last one's result. Raises ChildError."""
        reply = None
        while self._pending_replies:
            try:
                if not self._pipe.poll(timeout):
                    raise ChildError(f"no answer within {timeout:.0f} s", output=self._output())
                reply = self._pipe.recv()
            except (EOFError, OSError) as error:
                self._process.join()
                code = self._process.exitcode or 0
                how = f"by {signal.Signals(-code).name}" if code < 0 else f"with code {code}"
                raise ChildError(f"its process ended {how}", output=self._output()) from error
            self._pending_replies -= 1
        return reply

    def wait_for_end(self) -> None:
        multiprocessing.connection.wait([self._process.sentinel])

    def end(self) -> None:
        if not self._pending_replies:  # an idle process ends by itself, and then frees its semaphores
            self._pipe.close()
            self._process.join(EXIT_SECONDS)
        if self._log is not None and self._process.pid is not None:
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group whose processes have all ended
                os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()
        self._process.join()

    def _output(self) -> str:
        return "" if self._log is None or not self._log.exists() else self._log.read_text("utf-8", "replace")[-LOG_TAIL_CHARACTERS:]


def _serve_calls(pipe: multiprocessing.connection.Connection, log: Path | None, factory_path: str, arguments: tuple[Any, ...]) -> None:
    if log is not None:
        os.setpgid(0, 0)
        with log.open("wb") as file:
            for stream in (1, 2):
                os.dup2(file.fileno(), stream)
    faulthandler.enable()
    made = resolve_name(factory_path)(*arguments)
    pipe.send(None)
    while True:
        try:
            method, given = pipe.recv()
        except EOFError:
            return
        pipe.send(getattr(made, method)(*given))
