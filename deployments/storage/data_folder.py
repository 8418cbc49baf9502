"""The folder of a server's database, files and secret: make it, and notice when two servers have the same"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from aiprod_components.errors import ConfigError

OWNER = "server"  # the file that the server holds locked, with its URL


@contextmanager
def data_errors(folder: Path) -> Iterator[None]:
    """Turn what using the folder can raise into ConfigError."""
    try:
        yield
    except OSError as error:
        reason = f"data folder {str(folder)!r} cannot be used ({error.strerror})"
        raise ConfigError(f"{reason}; name another as `data`, or set AIPROD_DATA") from error


@contextmanager
def claim_folder(folder: Path, *, url: str) -> Iterator[str | None]:
    """Make the folder and hold it for the server at `url`. Give the URL of the server that holds it already, None if there is none.

    The lock ends with the process, however that ends.
    """
    with data_errors(folder):
        folder.mkdir(parents=True, exist_ok=True)
        owner = (folder / OWNER).open("a+", encoding="utf-8")
    with owner:
        try:
            fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            owner.seek(0)
            yield owner.read()
            return
        except OSError:  # a network file system without locks
            yield None
            return
        with suppress(OSError):  # a server must start on a full disk, so that videos can be deleted
            owner.truncate(0)
            os.write(owner.fileno(), url.encode())
        yield None
