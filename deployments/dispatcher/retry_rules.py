"""Decide how to retry a job after a transient error: when, in this attempt or through the queue, and whether the try counts.

A job fails when `max_attempts` tries have counted, or when it has waited for `max_wait_hours`.
A job that has lost a replica is a suspect, and gets each replica to itself (`replica/execution/suspects.py`).
If a replica dies while the suspect still waits for it, another job is to blame.
"""

from dataclasses import dataclass

from aiprod_components.errors import MissingArtifactError, ModeratorError, WeightsChangedError
from deployments.config.settings import DispatcherConfig
from deployments.failures import Failure, failure_of, requested_pause
from deployments.scheduling.job_priority import JobClass

WAIT_SECONDS = 3.0
REPLAN_SECONDS = 0.1  # doubled for every attempt
REPLICA_SECONDS = 1.0  # tripled for every try: a lost replica is back after two seconds and the time to load its weights
MAX_SECONDS = 30.0
MAX_EXCUSES = 20  # lost replicas per attempt that are blamed on others: a call may kill its replica before that reports its start
MAX_PAUSES = 20  # max pause between two tries, as a multiple of `refused_seconds`


@dataclass(frozen=True)
class Retry:
    """Describes the next try, after a delay in seconds. With `is_here` the same attempt continues; otherwise the job is requeued."""

    seconds: float
    counts: bool
    is_here: bool = False


def retry_after(
    error: Exception, job_class: JobClass, *, attempt: int, tries: int, config: DispatcherConfig, was_bystander: bool = False
) -> Retry:
    """Return how to retry a job that had `tries` failed tries before this one."""
    if was_bystander and tries < MAX_EXCUSES:
        return Retry(REPLICA_SECONDS, counts=False, is_here=True)  # sooner than the job that was to blame
    if isinstance(error, MissingArtifactError) and error.location is not None:
        # That result was dropped, so the next try gets further. A power cut may damage more than a job has attempts.
        return Retry(REPLAN_SECONDS, counts=False, is_here=True)
    failure = failure_of(error)
    counts = failure is Failure.LOSS or (failure is Failure.OBSTACLE and job_class is JobClass.INTERACTIVE)
    # Only this attempt has the video that waits for its check.
    is_here = failure is Failure.LOSS or isinstance(error, ModeratorError)
    if is_here:
        seconds = min(REPLICA_SECONDS * 3 ** min(tries, 10), MAX_SECONDS)
    elif isinstance(error, WeightsChangedError):
        seconds = min(REPLAN_SECONDS * 2 ** min(attempt, 10), WAIT_SECONDS)
    elif failure is Failure.OBSTACLE:
        # A batch's job may try for days, and each try may compute the video again.
        seconds = config.refused_seconds * (1 if counts else min(attempt, MAX_PAUSES))
    else:
        seconds = WAIT_SECONDS
    return Retry(max(seconds, requested_pause(error)), counts, is_here)
