"""Give a local Ray cluster a private folder for its sockets, logs and spilled objects, and remove it afterwards.

No worker can start once the sockets are gone. So the folder is in the user's home, which no cleaner of temporary files visits.
"""

import fcntl
import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from aiprod.cli.serving.server_setup import ServerError

IN_HOME = ".aiprod"  # not below ~/.local/state, whose path is too long for Ray's sockets
MIN_FREE_BYTES = 1_000_000_000  # a home with less space is not used, so that a server can start when the data's disk is full
PREFIX = "aiprod-"  # of our folders among those of other programs
HOST_FILE = "aiprod-host"  # marks a folder as ours; see `_marker_text`
SHORT_TEMP = Path("/tmp")  # holds a link to the folder if the folder's path is too long
MAX_PATH_LENGTH = 35  # a longer path leaves too few characters for the names of Ray's sockets
UNQUOTED = frozenset("'\\")  # Ray does not quote these in its workers' command line, and a user's name may have them


@dataclass(frozen=True)
class RayFolder:
    """Describes the folder of one cluster. It counts as in use for as long as any process has the descriptors `locks` open."""

    path: Path
    short_path: Path  # the path itself, or a link to it
    locks: tuple[int, ...]


@contextmanager
def ray_folder() -> Iterator[RayFolder]:
    """Yield a new folder. After a ServerError it stays, for its logs, until the next start. Raises ServerError."""
    parent, prefix = _choose_parent()
    try:
        path, lock = _make_locked_folder(parent, prefix)
    except OSError as error:
        message = f"Ray cannot keep its files in {parent} ({error.strerror}); set RAY_TMPDIR to a folder that it can write"
        raise ServerError(message) from error
    has_logs = False
    try:
        with _with_short_path(path, lock) as folder:
            yield folder
    except ServerError:
        has_logs = (path / "ray").exists()
        raise
    finally:
        if not has_logs:
            shutil.rmtree(path, ignore_errors=True)
        os.close(lock)


def _choose_parent() -> tuple[Path, str]:
    """Return where to make the folder, and the prefix of its name."""
    from deployments.jobs.db.sqlite_engine import NETWORK, file_system

    if named := os.environ.get("RAY_TMPDIR"):
        return Path(named).absolute(), PREFIX
    with suppress(OSError, RuntimeError):  # RuntimeError: the user has no home
        own = Path.home().absolute() / IN_HOME
        is_local = not NETWORK.match(file_system(own) or "")
        if is_local and shutil.disk_usage(own.parent).free >= MIN_FREE_BYTES:
            own.mkdir(0o700, exist_ok=True)
            if own.stat().st_uid == os.geteuid() and os.access(own, os.W_OK):
                return own, ""
    return Path(tempfile.gettempdir()), PREFIX


def _make_locked_folder(parent: Path, prefix: str) -> tuple[Path, int]:
    """Make a private folder, and return it with the descriptor that locks it. systemd-tmpfiles skips a locked folder too."""
    parent.mkdir(parents=True, exist_ok=True)
    for marker in parent.glob(f"{prefix}*/{HOST_FILE}"):
        _remove_if_abandoned(marker.parent)
    path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
    lock = os.open(path, os.O_RDONLY)
    with suppress(OSError):  # without a lock or on a full disk the folder gets no marker, so no other start removes it
        fcntl.flock(lock, fcntl.LOCK_EX)
        (path / HOST_FILE).write_text(_marker_text(path), encoding="utf-8")
    return path, lock


def _marker_text(folder: Path) -> str:
    """Name the machine whose locks show whether a folder is in use, and the folder: one that the user has renamed or copied is theirs."""
    return f"{socket.gethostname()} {folder.name}"


def _remove_if_abandoned(folder: Path) -> None:
    """Remove the folder of a server that was killed or has failed."""
    with suppress(OSError, ValueError), ExitStack() as held:
        lock = os.open(folder, os.O_RDONLY | os.O_NOFOLLOW)
        held.callback(os.close, lock)
        if os.fstat(lock).st_uid == os.geteuid() and (folder / HOST_FILE).read_text(encoding="utf-8") == _marker_text(folder):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(folder)


@contextmanager
def _with_short_path(path: Path, lock: int) -> Iterator[RayFolder]:
    """Add a short link to a folder whose path is too long for Ray's sockets, or has `UNQUOTED`. Large files still go into the folder."""
    if len(os.fsencode(path)) <= MAX_PATH_LENGTH and UNQUOTED.isdisjoint(str(path)):
        yield RayFolder(path, path, (lock,))
        return
    try:
        short, short_lock = _make_locked_folder(SHORT_TEMP, PREFIX)
    except OSError as error:
        problem = "is too long for Ray's sockets" if UNQUOTED.isdisjoint(str(path)) else "has a quote or a backslash, which Ray misreads"
        reason = f"{path.parent} {problem}, and {SHORT_TEMP} cannot be used instead ({error.strerror})"
        longest = MAX_PATH_LENGTH - len(f"/{PREFIX}12345678")
        raise ServerError(f"{reason}; set RAY_TMPDIR to a folder with at most {longest} characters") from error
    try:
        (short / "t").symlink_to(path)
        yield RayFolder(path, short / "t", (lock, short_lock))
    finally:
        shutil.rmtree(short, ignore_errors=True)
        os.close(short_lock)
