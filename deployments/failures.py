"""Say of every error whether it will pass. Dispatchers, batches and the API all ask this table."""

from collections.abc import Mapping
from enum import Enum, auto

from aiprod_components import errors


class Failure(Enum):
    """What an error means for a later try. All kinds but the first are transient."""

    PERMANENT = auto()  # the same try would fail again
    OUTAGE = auto()  # something is away or busy, and comes back by itself
    OBSTACLE = auto()  # it takes hours or an operator: only a batch has the time to wait
    LOSS = auto()  # work was lost, perhaps because of the job itself


# An error has the row of its nearest class. Errors of libraries are translated where they arise.
FAILURES: Mapping[type[BaseException], Failure] = {
    BaseException: Failure.PERMANENT,
    errors.QuotaTooSmallError: Failure.PERMANENT,
    errors.BusyError: Failure.OUTAGE,
    errors.DatabaseUnavailableError: Failure.OUTAGE,
    errors.LoraChangingError: Failure.OUTAGE,
    errors.ModeratorBusyError: Failure.OUTAGE,
    errors.NotReadyError: Failure.OUTAGE,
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


def asked_pause(error: BaseException) -> float:
    """Return the seconds that the error's sender has asked to wait, as by `Retry-After`, or 0."""
    return error.retry_after if isinstance(error, errors.BusyError | errors.HostUnavailableError | errors.ModeratorBusyError) else 0.0
