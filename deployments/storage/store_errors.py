"""Turn the artifact store's many errors into four: full, refused, missing, unavailable.

The store uses the library obstore, which has exception types for only a few errors. The others are recognised by their text.
"""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager

from obstore.exceptions import BaseError, NotSupportedError, PermissionDeniedError, UnauthenticatedError

from aiprod_components.errors import (
    AiprodError,
    MissingArtifactError,
    StorageFullError,
    StoreRefusedError,
    StoreUnavailableError,
)
from deployments.disks import FULL_DISK_ADVICE, NO_SPACE_ERRNOS
from deployments.telemetry.logs import logger

log = logger(__name__)

OS_ERROR = re.compile(r"\(os error (\d+)\)")  # captures the errno from a message of obstore
# Matches transient errors that would otherwise look permanent, because they have a 4xx status or their text names a quota.
TRANSIENT = re.compile(r"code: (408|429|499)\b|\b(RequestTimeout|IncompleteBody|BadDigest|SlowDown)\b")
# Matches errors which say that the bucket has no space left.
FULL = re.compile(r"code: 507\b|QuotaExceeded|StorageFull|quota is reached|storage.cap.exceeded")
# Matches errors that no retry can fix, such as missing permissions, a missing bucket or a wrong configuration.
REFUSAL = re.compile(
    r"status code: (40[0-35-7]|41[0134]|451|501|505)\b"  # 400 to 407 except 404; 410, 411, 413, 414; 451, 501, 505
    r"|\(code: (40[13]|AccessDenied)\)"  # for one file in a bulk deletion
    r"|NoSuchBucket|ContainerNotFound|bucket does not exist|incorrectly configured region"
    r"|BlobImmutable|BlobArchived"  # Azure sends these with status 409
    r"|InvalidCertificate|BadScheme"  # BadScheme: an http:// address without AWS_ALLOW_HTTP
)
# The exception types and errno values that no retry can fix either.
REFUSAL_TYPES = (PermissionDeniedError, UnauthenticatedError, NotSupportedError, PermissionError)
REFUSAL_NUMBERS = (
    errno.EACCES,
    errno.EFBIG,
    errno.EISDIR,
    errno.ELOOP,
    errno.ENAMETOOLONG,
    errno.ENOSYS,
    errno.ENOTDIR,
    errno.ENOTSUP,
    errno.EPERM,
    errno.EROFS,
    errno.EXDEV,
)
UNREACHABLE = "the artifact store cannot be reached now; try again in a few seconds"


@contextmanager
def translate_errors(key: str) -> Iterator[None]:
    """Turn the block's errors into one of the four. `key` names the file, for the log."""
    try:
        yield
    except (BaseError, OSError) as error:
        raise _translate(key, error) from error


def refusal_error(key: str, error: Exception) -> StoreRefusedError:
    """Log the error's details, and return an error for clients that does not reveal the bucket."""
    log.error("the artifact store refuses %s: %s", key, error)
    return StoreRefusedError(
        "the server's artifact store refuses to read, write or delete files; only the server's operator can correct this"
    )


def _translate(key: str, error: Exception) -> AiprodError:
    text = str(error)
    found = OS_ERROR.search(text)
    number = int(found[1]) if found else getattr(error, "errno", None)
    if TRANSIENT.search(text):
        return StoreUnavailableError(UNREACHABLE)
    if number in NO_SPACE_ERRNOS or FULL.search(text):
        log.error("the artifact store is full, so %s was not written: %s", key, text.partition("\n")[0])
        return StorageFullError(f"the disk or bucket of the server's artifacts is full; {FULL_DISK_ADVICE}")
    if number in REFUSAL_NUMBERS or isinstance(error, REFUSAL_TYPES) or REFUSAL.search(text):
        return refusal_error(key, error)
    if isinstance(error, FileNotFoundError):
        return MissingArtifactError(f"artifact {key} is not there any more")
    return StoreUnavailableError(UNREACHABLE)
