"""Create a server's data folder, and lock it so that no second server uses it.

The folder holds the job database, the stored files, and the secret with which API keys are hashed.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from aiprod_components.errors import ConfigError
from aiprod_components.files.private_files import make_private_folder

LOCK_FILE = "server"  # name of the lock file, which contains the server's URL


@contextmanager
def translate_folder_errors(folder: Path) -> Iterator[None]:
    """Turn an OSError from using the folder into a ConfigError."""
    try:
        yield
    except OSError as error:
        reason = f"data folder {str(folder)!r} cannot be used ({error.strerror})"
        raise ConfigError(f"{reason}; name another as `data`, or set AIPROD_DATA") from error


@contextmanager
def claim_folder(folder: Path, *, url: str) -> Iterator[None]:
    """Make the folder and lock it for the server at `url`. Raises ConfigError if another server has it."""
    with translate_folder_errors(folder):
        make_private_folder(folder)
    way_out = "give this one a folder and a port of its own: --data FOLDER --port PORT"
    with claim_file(folder / LOCK_FILE, url=url, what=f"the data folder {folder}", way_out=way_out):
        yield


@contextmanager
def claim_file(file: Path, *, url: str, what: str, way_out: str) -> Iterator[None]:
    """Lock a file, and write the server's URL into it. The lock is released when the process ends, even if it is killed.

    Raises ConfigError if another server has the lock. `what` and `way_out` are texts for that error:
    the thing that the lock protects, such as "the data folder /data", and advice for the user.
    """
    with translate_folder_errors(file.parent):
        lock_file = file.open("a+", encoding="utf-8")
    with lock_file:
        try:
            fcntl.flock(lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock_file.seek(0)
            raise second_server_error(what, other=lock_file.read(), way_out=way_out) from None
        except OSError:  # a network file system without locks
            pass
        with suppress(OSError):  # a server must start on a full disk, so that videos can be deleted
            lock_file.truncate(0)
            os.write(lock_file.fileno(), url.encode())
        yield


def second_server_error(what: str, *, other: str, way_out: str) -> ConfigError:
    server = f"the server at {other}" if other else "another server"
    return ConfigError(f"{server} uses {what}, and two servers would make each other's videos; stop that one, or {way_out}")
