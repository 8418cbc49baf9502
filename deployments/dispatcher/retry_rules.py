"""the error that ended a try at a job -> who tries again, when, and whether the try counts; docs/reliability.md has the same table

    a stage lost its replica; a kept result is gone or damaged      this attempt, after 1, 3, 9 ... s   counts
    the moderator gives no verdict                                  this attempt, after 1, 3, 9 ... s   counts
    the artifact store refuses what is asked of it                  the queue, after `refused_seconds`  counts
    a stage has other weights than the job was planned for          the queue, after 0.2, 0.4 ... 3 s   does not count
    a stage, the artifact store or the database is away or full     the queue, after 3 s                does not count

A job fails when `max_attempts` tries have counted, and at once for every other error.
"""

from dataclasses import dataclass

from ray.serve.exceptions import RayServeException

from aiprod_components.errors import (
    DatabaseUnavailableError,
    MissingArtifactError,
    StoreRefusedError,
    StoreUnavailableError,
    UnavailableError,
    WeightsChangedError,
)
from deployments.config.settings import DispatcherConfig

WAIT_SECONDS = 3.0
REPLAN_SECONDS = 0.1  # doubled for every attempt
REPLICA_SECONDS = 1.0  # tripled for every lost worker: a lost replica is back after two seconds and the time to load its weights
MOST_SECONDS = 30.0


class NotReadyError(Exception):
    """Something that a job needs is not there. That is neither its fault nor that of a worker."""


RETRIED = (NotReadyError, UnavailableError, MissingArtifactError, RayServeException)


@dataclass(frozen=True)
class Retry:
    """A further try after so many seconds. `is_here`: the same attempt goes on; else the job goes back to the queue."""

    seconds: float
    counts: bool
    is_here: bool = False


def retry_after(error: Exception, *, attempt: int, workers_lost: int, config: DispatcherConfig) -> Retry:
    """For one of the RETRIED errors."""
    match error:
        case StoreRefusedError():
            return Retry(config.refused_seconds, counts=True)
        case WeightsChangedError():
            return Retry(min(REPLAN_SECONDS * 2 ** min(attempt, 10), WAIT_SECONDS), counts=False)
        case NotReadyError() | DatabaseUnavailableError() | StoreUnavailableError() | RayServeException():  # full, or not deployed
            return Retry(WAIT_SECONDS, counts=False)
        case _:
            return Retry(min(REPLICA_SECONDS * 3 ** min(workers_lost, 10), MOST_SECONDS), counts=True, is_here=True)
