"""Report a clear error when an upload finds the folder for temporary files full."""

from collections.abc import Iterator
from contextlib import contextmanager

from aiprod_components.errors import StorageFullError
from deployments.disks import NO_SPACE_ERRNOS


@contextmanager
def report_full_temp_disk() -> Iterator[None]:
    """Turn a full disk into StorageFullError, for a block that writes temporary files."""
    try:
        yield
    except OSError as error:
        if error.errno not in NO_SPACE_ERRNOS:
            raise
        message = "the server's disk for uploads (TMPDIR) is full; ask its operator for more space"
        raise StorageFullError(message) from error
