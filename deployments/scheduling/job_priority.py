"""Describe a job as the policy sees it."""

from dataclasses import dataclass
from enum import IntEnum


class JobClass(IntEnum):
    """Whether somebody waits for a job. The lower class goes first."""

    INTERACTIVE = 0
    BATCH = 1


@dataclass(frozen=True)
class Standing:
    """A job's tenant with that tenant's weight, and its class.

    By its priority, the job counts as having waited `head_start` seconds longer among its tenant's jobs.
    """

    tenant: str = ""
    weight: float = 1.0
    job_class: JobClass = JobClass.INTERACTIVE
    head_start: float = 0.0
