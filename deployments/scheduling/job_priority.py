"""Define what the scheduling policy knows about a job: its tenant, class and priority."""

from dataclasses import dataclass
from enum import IntEnum


class JobClass(IntEnum):
    """Says whether a job is interactive or part of a batch. The lower value goes first."""

    INTERACTIVE = 0
    BATCH = 1


@dataclass(frozen=True)
class JobPriority:
    """Holds a job's tenant, that tenant's fair-share weight, and the job's class.

    `head_start` is the request's priority, converted to seconds. When the jobs of one tenant are ordered, this job
    counts as having waited that many seconds longer.
    """

    tenant: str = ""
    weight: float = 1.0
    job_class: JobClass = JobClass.INTERACTIVE
    head_start: float = 0.0
