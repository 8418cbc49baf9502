"""Report a clear error when an upload finds the folder for temporary files full."""

from collections.abc import Iterator
from contextlib import contextmanager

from aiprod_components.errors import StorageFullError
from deployments.disks import NO_SPACE


@contextmanager
def temporary_space() -> Iterator[None]:
    """Turn a full disk into StorageFullError, for a block that writes temporary files."""
    try:
        yield
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        message = "the server's disk for uploads (TMPDIR) is full; ask its operator for more space"
        raise StorageFullError(message) from error
