"""Choose which queued jobs a dispatcher claims for its free slots.

Three things decide the order. First the job class: interactive jobs go before batch jobs. Then the tenant: tenants
get shares in proportion to their weights. Last, the job's priority among the jobs of its tenant.

In each class, tenants take turns by start-time fair queueing (Goyal, Vin and Cheng, 1997). This algorithm keeps a
virtual clock, which counts cost divided by weight instead of seconds. A "tag" is a time on that clock:

    start tag     when a tenant's next job would start: the later of the virtual time and the tenant's finish tag
    finish tag    when a tenant's last claimed job ends: that job's start tag + its cost / the tenant's weight
    virtual time  the clock's current value: the start tag of the job that was claimed last

The tenant with the smallest start tag goes next. So a new tenant is served next, and an idle tenant saves up no credit.
A job's cost is added to its tenant's finish tag ("charged") only when the job is claimed. So cancelling a waiting job
changes no tag.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from deployments.scheduling.job_priority import JobClass

Slots = Mapping[JobClass, Mapping[str, int]]  # free slots, by job class and family


class Candidate(NamedTuple):
    """Describes a job that could run now. A tenant's candidates sort in the order in which they are claimed."""

    deadline: float  # its batch's deadline; 0 without a batch
    rank: float  # sort key: its creation time, moved earlier for a higher priority
    created_at: float
    family: str
    cost: float  # estimated work to charge to its tenant; 0 if an earlier attempt was charged


class TenantState(NamedTuple):
    """Describes a tenant's state in the fair queue of one job class."""

    tenant: str
    weight: float
    finish_tag: float
    may_start: int  # how many more jobs the tenant's limit of running jobs allows


@dataclass(frozen=True)
class ClassQueue:
    """Describes the queue of one job class."""

    length: int  # the number of queued jobs, including those that cannot run now
    virtual_time: float
    last_finish_tag: float  # the largest finish tag of all tenants, including those without a waiting job
    candidates: Mapping[TenantState, Sequence[Candidate]]  # the jobs at the front of each tenant's queue


@dataclass(frozen=True)
class TenantTurn:
    """Describes the jobs that one tenant may claim now.

    `families` has one entry for each job. ("wan", "wan") means the tenant's next two jobs for the family "wan".
    """

    tenant: str
    weight: float
    job_class: JobClass
    start_tag: float
    families: tuple[str, ...] = ()
    cost: float = 0.0  # total for these jobs, unless another dispatcher claims some of them first
    virtual_time: float = 0.0  # the queue's virtual time once these jobs are claimed


def choose_turns(queues: Mapping[JobClass, ClassQueue], slots: Slots, *, max_jobs: int) -> list[TenantTurn]:
    """Divide free slots among the tenants, for at most `max_jobs` jobs.

    A class gets jobs of a family only while the classes before it have a slot of that family left.
    """
    turns: list[TenantTurn] = []
    open_families = {family for free in slots.values() for family in free}
    for job_class in JobClass:
        own_slots = slots.get(job_class, {})
        free = Counter({family: own_slots.get(family, 0) for family in open_families})
        started = Counter(turn.tenant for turn in turns for _ in turn.families)
        turns += _fill(job_class, queues[job_class], free=free, started=started, max_jobs=max_jobs)
        open_families = set(+free)
    return turns


def _fill(
    job_class: JobClass,
    queue: ClassQueue,
    *,
    free: Counter[str],
    started: Counter[str],
    max_jobs: int,
) -> list[TenantTurn]:
    """Return the turns of one class. Take their jobs off `free`, and add them to `started`."""
    waiting = {account: sorted(jobs) for account, jobs in queue.candidates.items()}
    tags = {account: max(account.finish_tag, queue.virtual_time) for account in waiting}
    turns: dict[TenantState, TenantTurn] = {}
    left = queue.length
    while started.total() < max_jobs and (heads := _next_jobs(waiting, free=free, started=started)):
        account = min(heads, key=lambda each: (tags[each], heads[each].created_at, each.tenant))
        job = heads[account]
        turn = turns.get(account) or TenantTurn(account.tenant, account.weight, job_class, tags[account])
        virtual_time = tags[account] if job.cost else turn.virtual_time
        turns[account] = replace(
            turn,
            families=(*turn.families, job.family),
            cost=turn.cost + job.cost,
            virtual_time=virtual_time,
        )
        tags[account] += job.cost / account.weight
        waiting[account].remove(job)
        free[job.family] -= 1
        started[account.tenant] += 1
        left -= 1
    can_claim_more = bool(+free) and started.total() < max_jobs
    if left or not can_claim_more:
        return [_behind_others(turn, turns.values()) for turn in turns.values()]
    # A busy period ends, and all start equally. Else a tenant that had used an idle machine
    # would later wait behind another's whole backlog.
    end = max([queue.last_finish_tag, *tags.values()])
    return [replace(turn, virtual_time=end) for turn in turns.values()]


def _behind_others(turn: TenantTurn, turns: Iterable[TenantTurn]) -> TenantTurn:
    """Keep a turn's virtual time from passing the others, which may commit later and would lose their share."""
    starts = [other.start_tag for other in turns if other is not turn]
    return replace(turn, virtual_time=min([turn.virtual_time, *starts]))


def _next_jobs(
    waiting: Mapping[TenantState, Sequence[Candidate]],
    *,
    free: Counter[str],
    started: Counter[str],
) -> dict[TenantState, Candidate]:
    """Return the first job with a free slot of each tenant that may start one."""
    heads: dict[TenantState, Candidate] = {}
    for account, jobs in waiting.items():
        head = next((job for job in jobs if free[job.family] > 0), None)
        if head is not None and started[account.tenant] < account.may_start:
            heads[account] = head
    return heads
