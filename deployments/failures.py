"""Classify every error as permanent or transient. Dispatchers, batches and the API all use this table to decide on retries."""

from collections.abc import Mapping
from enum import Enum, auto

from aiprod_components import errors


class Failure(Enum):
    """Says what an error means for a retry. Every kind except PERMANENT is transient."""

    PERMANENT = auto()  # a retry would fail again
    OUTAGE = auto()  # something is down or busy, and recovers by itself
    OBSTACLE = auto()  # it lasts for hours or until an operator acts, as a full disk does; only a batch's jobs wait that long
    LOSS = auto()  # work was lost, as when a replica dies; the job itself may have been the cause


# An error's kind is that of its most specific class in this table, so an error that is not listed is PERMANENT.
# Other libraries' errors are converted to AIPROD's errors where they arise.
FAILURES: Mapping[type[BaseException], Failure] = {
    BaseException: Failure.PERMANENT,
    errors.QuotaTooSmallError: Failure.PERMANENT,
    errors.BusyError: Failure.OUTAGE,
    errors.DatabaseUnavailableError: Failure.OUTAGE,
    errors.LoraChangingError: Failure.OUTAGE,
    errors.ModeratorBusyError: Failure.OUTAGE,
    errors.NotReadyError: Failure.OUTAGE,
    errors.PluginMissingError: Failure.OUTAGE,
    errors.StoreUnavailableError: Failure.OUTAGE,
    errors.WeightsChangedError: Failure.OUTAGE,
    errors.HostUnavailableError: Failure.OBSTACLE,
    errors.ModeratorError: Failure.OBSTACLE,
    errors.QuotaError: Failure.OBSTACLE,
    errors.StorageFullError: Failure.OBSTACLE,
    errors.StoreRefusedError: Failure.OBSTACLE,
    errors.MissingArtifactError: Failure.LOSS,
    errors.UnavailableError: Failure.LOSS,
}


def failure_of(error: BaseException) -> Failure:
    return next(FAILURES[kind] for kind in type(error).__mro__ if kind in FAILURES)


def is_transient(error: BaseException) -> bool:
    return failure_of(error) is not Failure.PERMANENT


def requested_pause(error: BaseException) -> float:
    """Return the seconds that the error's sender has asked to wait, as by `Retry-After`, or 0."""
    return error.retry_after if isinstance(error, errors.BusyError | errors.HostUnavailableError | errors.ModeratorBusyError) else 0.0
