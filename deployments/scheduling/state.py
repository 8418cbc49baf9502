"""Define the inputs of the scheduling policy (`policy.py`), which chooses the call that a replica computes next.

The inputs are the waiting calls, the state of the device, and the history of the work done.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from deployments.scheduling.job_priority import JobClass, JobPriority

# Families that share a GPU use it in rounds, because changing the weights is slow. By default, a family may run
# this many jobs in its round before a waiting family gets the GPU.
JOBS_PER_ROUND = 8

# GPU time is counted separately for each account. An account is a job class, such as interactive, and a tenant's name.
Account = tuple[JobClass, str]


class WaitingCall(Protocol):
    """Describes a call that waits to begin, or waits for its next sampler step."""

    @property
    def priority(self) -> JobPriority: ...

    @property
    def job(self) -> Hashable: ...

    @property
    def stage_id(self) -> str:
        """The stage that the call is for, as FAMILY.STAGE."""
        ...

    @property
    def since(self) -> float:
        """The time at which the call arrived."""
        ...

    @property
    def expected_seconds(self) -> float:
        """The estimated seconds of work that the call has left."""
        ...


@dataclass(frozen=True)
class WholeJob:
    """Describes a job across all its calls."""

    since: float  # when its current attempt began
    expected_seconds: float  # estimated seconds of work left in all its calls


@dataclass(frozen=True)
class Device:
    """The device that the calls wait for.

    is_shared     whether the device serves several stages, so that a job's next call comes here too
    unloaded      the stages that cannot compute until their weights are moved to the device
    moved_at      when weights were last moved
    move_seconds  how long that move took
    preparing     the jobs that have a call which the host is preparing
    jobs          the jobs that are ranked as a whole, instead of call by call
    """

    is_shared: bool = False
    unloaded: frozenset[str] = frozenset()
    moved_at: float = 0.0
    move_seconds: float = 0.0
    jobs_per_round: int = JOBS_PER_ROUND
    preparing: tuple[Hashable, ...] = ()
    jobs: Mapping[Hashable, WholeJob] = field(default_factory=dict[Hashable, WholeJob])


@dataclass(frozen=True)
class Round:
    """The family that has the device, and the jobs that have used it while others waited."""

    family: str = ""
    jobs: frozenset[Hashable] = frozenset()


@dataclass(frozen=True)
class ServedJob:
    """The job that the device has worked for, and when that work ended."""

    job: Hashable
    job_class: JobClass
    at: float


@dataclass(frozen=True)
class History:
    """What the policy remembers between two choices.

    leads      each account's seconds of work divided by its weight, minus those of the least served account
    worked_at  when each stage (FAMILY.STAGE) last computed
    """

    leads: Mapping[Account, float] = field(default_factory=dict[Account, float])
    worked_at: Mapping[str, float] = field(default_factory=dict[str, float])
    round: Round = Round()
    last: ServedJob | None = None
