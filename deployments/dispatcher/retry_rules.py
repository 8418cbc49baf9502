"""Decide how to retry a job after a transient error: when, in this attempt or through the queue, and whether the try counts.

A try is one run of the job's plan. A job fails when `max_attempts` failed tries have counted, or when it has waited
for `max_wait_hours`.
A job whose replica died is a "suspect": its next tries get each replica to themselves (`replica/execution/suspects.py`).
If a replica dies while the suspect only waits for it, another job is to blame. The suspect was a "bystander", and
that try does not count.
"""

from dataclasses import dataclass

from aiprod_components.errors import MissingArtifactError, ModeratorError, WeightsChangedError
from deployments.config.settings import DispatcherConfig
from deployments.failures import Failure, failure_of, requested_pause
from deployments.scheduling.job_priority import JobClass

WAIT_SECONDS = 3.0  # delay before a requeued job runs again, as after an outage
# Delay before planning again for changed weights, doubled for every attempt; also the delay after a missing cached
# result.
REPLAN_SECONDS = 0.1
# Delay after a lost replica, tripled for every try; a replica is back after two seconds plus the time to load its
# weights.
LOST_REPLICA_SECONDS = 1.0
MAX_SECONDS = 30.0  # upper limit of that tripled delay
# After this many failed tries, a bystander's tries count too: a call may kill its replica before the replica reports its start.
MAX_BYSTANDER_TRIES = 20
MAX_DELAY_FACTOR = 20  # max delay for a batch job that meets a lasting obstacle, as a multiple of `refused_seconds`


@dataclass(frozen=True)
class Retry:
    """Describes the next try of a job."""

    seconds: float  # the delay before it
    counts: bool  # whether the failed try counts toward `max_attempts`
    in_same_attempt: bool = False  # True: the same attempt continues; False: the job is requeued


def retry_after(
    error: Exception, job_class: JobClass, *, attempt: int, tries: int, config: DispatcherConfig, was_bystander: bool = False
) -> Retry:
    """Return how to retry a job that had `tries` failed tries before this one."""
    if was_bystander and tries < MAX_BYSTANDER_TRIES:
        return Retry(LOST_REPLICA_SECONDS, counts=False, in_same_attempt=True)  # so it retries sooner than the job that was to blame
    if isinstance(error, MissingArtifactError) and error.location is not None:
        # The missing result was removed from the cache's index, so the next try computes it again and gets further.
        # The try does not count, because a power cut may damage more results than a job has attempts.
        return Retry(REPLAN_SECONDS, counts=False, in_same_attempt=True)
    failure = failure_of(error)
    # An OBSTACLE lasts for hours or until an operator acts (`failures.py`). Only a batch job has the time to wait for that.
    cannot_wait = failure is Failure.OBSTACLE and job_class is JobClass.INTERACTIVE
    counts = failure is Failure.LOSS or cannot_wait  # a LOSS is, for example, a replica that died
    # After a moderator's error, stay in this attempt: only it has the finished video that still needs its check.
    in_same_attempt = failure is Failure.LOSS or isinstance(error, ModeratorError)
    if in_same_attempt:
        seconds = min(LOST_REPLICA_SECONDS * 3 ** min(tries, 10), MAX_SECONDS)
    elif isinstance(error, WeightsChangedError):
        seconds = min(REPLAN_SECONDS * 2 ** min(attempt, 10), WAIT_SECONDS)
    elif failure is Failure.OBSTACLE:
        # A batch's job may try for days, and each try may compute the video again.
        seconds = config.refused_seconds * (1 if counts else min(attempt, MAX_DELAY_FACTOR))
    else:
        seconds = WAIT_SECONDS
    return Retry(max(seconds, requested_pause(error)), counts, in_same_attempt)
