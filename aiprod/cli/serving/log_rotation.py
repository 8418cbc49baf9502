"""Rotate the log file of `aiprod serve`, so that its size stays bounded."""

import fcntl
import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

MAX_LOG_BYTES = 50_000_000  # the log is rotated above this size
POLL_SECONDS = 5.0  # between two checks of its size


@contextmanager
def rotating(log: IO[bytes]) -> Iterator[None]:
    """While the block runs, move the log's content to NAME.1 whenever it is too large, replacing the previous NAME.1.

    The file cannot be renamed, because the server's processes have it open. So it is copied and then truncated.
    A line that is written between the copy and the truncation is lost.
    """
    # In append mode, writers continue at the start of the truncated file, instead of at their old offset.
    fcntl.fcntl(log, fcntl.F_SETFL, fcntl.fcntl(log, fcntl.F_GETFL) | os.O_APPEND)
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(POLL_SECONDS):
            if os.fstat(log.fileno()).st_size > MAX_LOG_BYTES:
                _rotate(log)

    thread = threading.Thread(target=watch, name="log-rotation", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def _rotate(log: IO[bytes]) -> None:
    # Other users may be able to write to the log's folder. So the copy must be a new file, which only its owner can read.
    older = Path(f"{log.name}.1")
    with suppress(FileNotFoundError, PermissionError):
        older.unlink()
    with suppress(OSError):  # on a full disk, truncating matters more than keeping a copy
        descriptor = os.open(older, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "wb") as copy, Path(log.name).open("rb") as source:
            shutil.copyfileobj(source, copy)
    os.ftruncate(log.fileno(), 0)
