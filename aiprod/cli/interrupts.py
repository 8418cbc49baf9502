"""End a command on Ctrl-C or SIGTERM, also while it is stuck in native code.

Python runs a signal's handler only between two bytecodes, so native code can delay the handler indefinitely.
But Python writes the signal's number to a pipe at once (`signal.set_wakeup_fd`). A watchdog reads that pipe, and kills
the command if it does not end in time. The watchdog is a process, not a thread, because native code may hold the GIL.
That process runs this file, which therefore imports only the standard library.
"""

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import NoReturn

SIGNALS = (signal.SIGINT, signal.SIGTERM)
HANDLED = 0  # written to the pipe when Python's handler has run; all other bytes there are signal numbers
HANDLER_SECONDS = 10.0  # time for native code to return after a signal, so that the handler can run
CLEANUP_SECONDS = 60.0  # time to exit after the handler has run; a Ray cluster may have to stop
SHOW_CURSOR = "\x1b[?25h"  # the escape sequence that restores the cursor, which progress bars hide


@contextmanager
def interruptible(on_signal: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Raise KeyboardInterrupt in the block on SIGINT and SIGTERM, even if the parent shell has set them to be ignored.

    `on_signal` is called just before KeyboardInterrupt is raised.
    """

    def interrupt(number: int, frame: FrameType | None) -> NoReturn:
        on_signal()
        raise KeyboardInterrupt

    previous_handlers = {number: signal.signal(number, interrupt) for number in SIGNALS}
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)


@contextmanager
def killed_if_stuck(seconds: float = HANDLER_SECONDS) -> Iterator[None]:
    """Make the block interruptible, and kill the process if a signal does not end it in time.

    After a signal, Python's handler must run within `seconds`. The process then has CLEANUP_SECONDS to exit.
    """
    # Run this file as the watchdog. -I and -S keep Python from loading the user's settings and site-packages.
    command = [sys.executable, "-I", "-S", __file__, str(os.getpid()), str(seconds)]
    # The watchdog gets its own session, so that the terminal's Ctrl-C does not reach it.
    watchdog = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)
    assert watchdog.stdin is not None
    pipe = watchdog.stdin.fileno()

    def acknowledge() -> None:
        with suppress(OSError):  # the watchdog may have been killed
            os.write(pipe, bytes([HANDLED]))

    with watchdog, ExitStack() as stack:
        stack.callback(watchdog.kill)
        os.set_blocking(pipe, False)
        # Make Python write signal numbers to the pipe. This returns the previous descriptor, which is restored at the end.
        stack.callback(signal.set_wakeup_fd, signal.set_wakeup_fd(pipe))
        with interruptible(acknowledge):
            yield


def _watch(parent: int, seconds: float) -> None:
    """Wait for a signal to the parent, and kill it unless it ends."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    _wait_for(SIGNALS, seconds=None)
    if _wait_for([HANDLED], seconds=seconds):
        seconds = CLEANUP_SECONDS
        _wait_for([], seconds=seconds)
    if os.getppid() != parent:
        return
    os.kill(parent, signal.SIGKILL)
    reset = f"{SHOW_CURSOR}\n" if sys.stderr.isatty() else ""
    sys.stderr.write(f"{reset}aiprod: killed, since it did not stop within {seconds:g} s\n")


def _wait_for(numbers: Collection[int], *, seconds: float | None) -> bool:
    """Return whether one of these bytes arrives in time. Exit when the pipe is closed."""
    pipe = sys.stdin.fileno()
    began = time.monotonic()
    while True:
        left = None if seconds is None else max(began + seconds - time.monotonic(), 0)
        if not select.select([pipe], [], [], left)[0]:
            return False
        if not (byte := os.read(pipe, 1)):
            sys.exit()
        if byte[0] in numbers:
            return True


if __name__ == "__main__":
    _watch(int(sys.argv[1]), float(sys.argv[2]))
