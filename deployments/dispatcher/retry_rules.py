"""Decide how to retry a job after a transient error.

A "try" is one run of the job's plan. An attempt lasts from a dispatcher's claim until the job ends or is requeued,
and may consist of several tries. After a failed try, there are three decisions:
- How long the job waits.
- Whether the dispatcher keeps the job and tries again in the same attempt, or requeues the job for a new attempt.
- Whether the failed try counts. A job fails when `max_attempts` tries have counted, or when it has waited for
  `max_wait_hours`.

If a job's replica dies, the job becomes a "suspect". In its next tries, a suspect runs alone on each
replica (`replica/execution/suspects.py`). If a replica dies while the suspect is only waiting for its turn, another job
is to blame. The suspect was then a "bystander", and its try does not count.
"""

from dataclasses import dataclass

from aiprod_components.errors import MissingArtifactError, ModeratorError, WeightsChangedError
from deployments.config.settings import DispatcherConfig
from deployments.failures import Failure, failure_of, requested_pause
from deployments.scheduling.job_priority import JobClass

WAIT_SECONDS = 3.0  # delay before a requeued job runs again, as after an outage
# The delay after a cached result was found missing. It is also the base delay after a stage's weights have changed;
# in that case it doubles with every attempt.
REPLAN_SECONDS = 0.1
# The delay after a replica was lost; it triples with every try. For comparison, a replica needs two seconds to restart,
# plus the time to load its weights.
LOST_REPLICA_SECONDS = 1.0
MAX_SECONDS = 30.0  # upper limit of that tripled delay
# After this many failed tries, a bystander's tries count too. The job may only look like a bystander, because its call
# kills the replica before the replica can report that the call has started.
MAX_BYSTANDER_TRIES = 20
# After an obstacle such as a full disk, the delay is the dispatcher's setting `refused_seconds`. For a job of a batch,
# that delay is multiplied by the attempt's number, but by no more than this factor.
MAX_DELAY_FACTOR = 20


@dataclass(frozen=True)
class Retry:
    """Describes the next try of a job."""

    seconds: float  # the delay before the next try
    counts: bool  # whether the failed try counts toward `max_attempts`
    in_same_attempt: bool = False  # True: the same attempt continues; False: the job is requeued


def retry_after(
    error: Exception, job_class: JobClass, *, attempt: int, tries: int, config: DispatcherConfig, was_bystander: bool = False
) -> Retry:
    """Return how to retry a job after `error`.

    `attempt` is the number of the job's current attempt. `tries` is the number of failed tries before this one.
    """
    if was_bystander and tries < MAX_BYSTANDER_TRIES:
        # This delay does not grow, so that the bystander retries sooner than the job that was to blame.
        return Retry(LOST_REPLICA_SECONDS, counts=False, in_same_attempt=True)
    if isinstance(error, MissingArtifactError) and error.location is not None:
        # A step's cached result is missing. Its entry was removed from the cache's index, so the next try computes it again.
        # The try does not count, because a power cut may damage more results than a job has attempts.
        return Retry(REPLAN_SECONDS, counts=False, in_same_attempt=True)
    failure = failure_of(error)
    # An OBSTACLE lasts for hours or until an operator acts (`failures.py`). Only a batch job has the time to wait for that.
    cannot_wait = failure is Failure.OBSTACLE and job_class is JobClass.INTERACTIVE
    counts = failure is Failure.LOSS or cannot_wait  # a LOSS is, for example, a replica that died
    # After a moderator's error, stay in this attempt. It holds the finished video, which only needs to be checked again.
    in_same_attempt = failure is Failure.LOSS or isinstance(error, ModeratorError)
    if in_same_attempt:
        seconds = min(LOST_REPLICA_SECONDS * 3 ** min(tries, 10), MAX_SECONDS)  # the 10 only keeps the power from overflowing
    elif isinstance(error, WeightsChangedError):
        seconds = min(REPLAN_SECONDS * 2 ** min(attempt, 10), WAIT_SECONDS)
    elif failure is Failure.OBSTACLE:
        # A batch's job may try for days, and each try may compute the video again.
        seconds = config.refused_seconds * (1 if counts else min(attempt, MAX_DELAY_FACTOR))
    else:
        seconds = WAIT_SECONDS
    return Retry(max(seconds, requested_pause(error)), counts, in_same_attempt)
