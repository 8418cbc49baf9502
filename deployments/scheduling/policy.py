"""Choose which waiting call gets a replica's GPU next.

Four rules apply in order. Each rule chooses among the calls that the previous rule has left:

1. Job class. The calls of batch jobs run only while no interactive call waits.
2. Loaded weights. Swapping weights between RAM and the GPU is slow. So while some call needs a swap, one model family
   keeps the GPU for a limited number of jobs, called a "round".
3. Tenant. Each tenant's GPU time is divided by the tenant's fair-share weight, and the tenant with the least goes first.
   A tenant's "lead" is how far its weighted time exceeds that of the least served tenant.
4. Urgency, among that tenant's calls: (time waited + head start) / work left. The head start is the request's priority,
   converted to seconds. On a GPU that several stages share, these times are the whole job's; elsewhere, the single call's.

`state.py` defines the inputs. A call's `stage_id` names its stage, as FAMILY.STAGE.

All functions are pure. A replica calls `choose`, does one piece of work, and records the work with `charge`.
Where a replica has several ranks, `ranks.py` divides the ranks among the calls, in the order that this policy gives.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from aiprod_components.stage_table import SAMPLING_STAGES
from deployments.scheduling.state import Account, Device, History, Round, ServedJob, WaitingCall, WholeJob

# Another tenant preempts a running job only once the job's tenant is ahead by this much GPU time.
# Switching jobs is not free: it moves sampler states and LoRAs.
SLICE_SECONDS = 0.5
LINGER_SECONDS = 1.0  # how long a shared GPU may idle, in the expectation that the last job sends its next call
# Strict fairness would cause many weight swaps and small batches. So a call may run ahead of its fair turn, by up to
# MIN_UNFAIR_SECONDS or the duration of UNFAIR_SWAPS swaps, whichever is longer.
# The swaps that fairness still causes then take at most about 10% of the time.
MIN_UNFAIR_SECONDS = 30.0
UNFAIR_SWAPS = 10


def choose[W: WaitingCall](
    calls: Sequence[W],
    history: History,
    device: Device,
    *,
    now: float,
) -> tuple[list[W], History]:
    """Return the calls to compute next, and the new history. The first call goes next; the others may be batched with it.

    The list is empty if the device should idle, to wait for the next call of the job that it served last.
    """
    first_class = min(call.priority.job_class for call in calls)  # interactive sorts before batch
    calls = [call for call in calls if call.priority.job_class == first_class]
    new_history = normalize_leads(calls, history)  # shifts the leads, so that the least served waiting tenant is at 0
    if any(call.stage_id in device.unloaded for call in calls):  # some call needs a weight swap
        calls, new_history = _choose_in_round(calls, new_history, device, now=now)
        changes_family = new_history.round.family != history.round.family
    else:
        calls = _rank_on(device, calls, new_history, now=now)
        new_history = replace(new_history, round=Round(family_of(calls[0].stage_id)))
        changes_family = False
    first, *others = calls
    # A shared GPU idles briefly for the last job's next call, before it turns to a batch job or to another family.
    if device.is_shared and _waits_for_last_job(first, history.last, device, changes_family=changes_family, now=now):
        return [], history
    # A call may not join the batch if its tenant is too far ahead of the first call's tenant.
    batchable = [call for call in others if _lead_over(call, first, new_history) <= _max_unfair_seconds(device)]
    return [first, *batchable], new_history


def rank[W: WaitingCall](calls: Sequence[W], history: History, *, now: float) -> list[W]:
    """Sort calls whose weights are loaded by class, tenant and urgency."""
    by_urgency = sorted(calls, key=lambda call: -_urgency(call, call.priority.head_start, now))
    return _sort_by_account(by_urgency, history)  # an account is a pair of a job class and a tenant


def charge(history: History, call: WaitingCall, *, seconds: float, now: float) -> History:
    """Return the history after this many seconds of work for a call."""
    lead = _lead_of(call, history) + seconds / call.priority.weight
    return History(
        leads={**history.leads, _account_of(call): lead},
        worked_at={**history.worked_at, call.stage_id: now},
        round=Round(history.round.family, history.round.jobs | {call.job}),
        last=ServedJob(call.job, call.priority.job_class, now),
    )


def _rank_on[W: WaitingCall](device: Device, calls: Sequence[W], history: History, *, now: float) -> list[W]:
    """Sort as `rank` does, but first by the urgency of the whole jobs that the device knows.

    Call by call, a job would queue again at each stage, and all jobs would end late together.
    """
    if not device.jobs:
        return rank(calls, history, now=now)

    def urgencies(call: W) -> tuple[float, float]:
        head_start = call.priority.head_start
        own = _urgency(call, head_start, now)
        of_job = _urgency(device.jobs.get(call.job, call), head_start, now)
        if call.stage_id.rpartition(".")[2] in SAMPLING_STAGES:
            return of_job, own
        return max(of_job, own), own  # so jobs gather at a sampler, where they can share steps

    return _sort_by_account(sorted(calls, key=urgencies, reverse=True), history)


def _urgency(work: WaitingCall | WholeJob, head_start: float, now: float) -> float:
    """Return a number that grows without limit while work waits, and faster if little is left."""
    waited = now - work.since + head_start
    if waited < 0:  # by a negative priority; dividing would put long calls first
        return waited * work.expected_seconds
    return waited / work.expected_seconds if work.expected_seconds else math.inf


def _sort_by_account[W: WaitingCall](calls: list[W], history: History) -> list[W]:
    """Sort by class and tenant, and keep the order within each. No priority counts here."""
    if all(call.priority is calls[0].priority for call in calls):
        return calls  # as in the capacity planner, which asks millions of times
    leads = dict[Account, float]()
    oldest = dict[Account, float]()
    for call in calls:
        account = _account_of(call)
        lead = _lead_of(call, history)
        if history.last is not None and call.job == history.last.job:
            lead -= SLICE_SECONDS / call.priority.weight
        leads[account] = min(lead, leads.get(account, math.inf))
        oldest[account] = min(call.since, oldest.get(account, math.inf))

    def order(call: W) -> tuple[int, float, float, str]:
        account = _account_of(call)
        return call.priority.job_class, leads[account], oldest[account], call.priority.tenant

    return sorted(calls, key=order)


def normalize_leads(calls: Sequence[WaitingCall], history: History) -> History:
    """Measure the leads in the calls' class from the least served tenant that waits.

    So a tenant saves up no credit while it has no calls, and owes nothing for having used an idle device.
    """
    minimum = min(_lead_of(call, history) for call in calls)
    leads = dict[Account, float]()
    for (job_class, tenant), lead in history.leads.items():
        if job_class != calls[0].priority.job_class:
            leads[job_class, tenant] = lead
        elif lead > minimum:
            leads[job_class, tenant] = lead - minimum
    return replace(history, leads=leads)


def _choose_in_round[W: WaitingCall](
    calls: list[W],
    history: History,
    device: Device,
    *,
    now: float,
) -> tuple[list[W], History]:
    """Rank the calls that may go on in this round, or in the next if this one has none left.

    Rounds are counted in jobs: seconds that suit images would swap models within one video.
    """
    calls = _drop_outranked(calls, now=now)
    if not any(_is_in_round(call, history, device) for call in calls):
        by_age = sorted(calls, key=lambda call: call.since - call.priority.head_start)
        opener = _sort_by_account(by_age, history)[0]
        history = replace(history, round=Round(family_of(opener.stage_id), frozenset({opener.job})))
    calls = [call for call in calls if _is_in_round(call, history, device)]
    calls = _prefer_loaded(calls, history, device, now=now)
    ranked = _rank_on(device, calls, history, now=now)
    return list(_fill_round(ranked, history.round, device)), history


def _drop_outranked[W: WaitingCall](calls: list[W], *, now: float) -> list[W]:
    """Put a priority before loaded weights, unless another tenant would wait for the exchange."""
    if len({call.priority.tenant for call in calls}) > 1:
        return calls
    highest = max(call.priority.head_start for call in calls)
    return [call for call in calls if now - call.since + call.priority.head_start >= highest]


def _is_in_round(call: WaitingCall, history: History, device: Device) -> bool:
    """Return whether a call's job belongs to the round, or may join it."""
    if family_of(call.stage_id) != history.round.family:
        return False
    has_room = len(history.round.jobs) < device.jobs_per_round
    is_ahead = _lead_of(call, history) * call.priority.weight > _max_unfair_seconds(device)
    return call.job in history.round.jobs or (has_room and not is_ahead)


def _prefer_loaded[W: WaitingCall](calls: list[W], history: History, device: Device, *, now: float) -> list[W]:
    """Return the calls of the loaded stages, or those of the stage whose turn it is to be loaded."""
    loaded = [call for call in calls if call.stage_id not in device.unloaded]
    others = [call for call in calls if call.stage_id in device.unloaded]
    due = now - _max_unfair_seconds(device)
    overdue = [call for call in others if max(call.since, device.moved_at) <= due]
    if loaded and not overdue:
        return loaded

    def idle_since(call: W) -> float:
        # By arrival alone, two long calls would keep a third stage out until one of them ends.
        return max(call.since, history.worked_at.get(call.stage_id, call.since))

    stage_id = min(overdue or others, key=idle_since).stage_id
    return [call for call in others if call.stage_id == stage_id]


def _fill_round[W: WaitingCall](ranked: list[W], current: Round, device: Device) -> Iterator[W]:
    """Yield the calls that the round still admits, even if all of them share a step."""
    jobs = set(current.jobs)
    for call in ranked:
        if len(jobs) < device.jobs_per_round:
            jobs.add(call.job)
        if call.job in jobs:
            yield call


def _waits_for_last_job(call: WaitingCall, last: ServedJob | None, device: Device, *, changes_family: bool, now: float) -> bool:
    """Return whether it is too early to hand the device to a batch, or to another family."""
    if last is None:
        return False
    seconds = LINGER_SECONDS
    if call.stage_id in device.unloaded and last.job in device.preparing:
        seconds += device.move_seconds  # waiting longer would cost more than the exchange
    if now - last.at >= seconds:
        return False
    if call.priority.job_class == last.job_class:
        return changes_family
    return call.priority.job_class > last.job_class


def _max_unfair_seconds(device: Device) -> float:
    """Return the seconds for which throughput may go before fairness."""
    return max(MIN_UNFAIR_SECONDS, UNFAIR_SWAPS * device.move_seconds)


def _lead_over(call: WaitingCall, other: WaitingCall, history: History) -> float:
    """Return the seconds of work by which a call's tenant is ahead of another's."""
    return (_lead_of(call, history) - _lead_of(other, history)) * call.priority.weight


def _lead_of(call: WaitingCall, history: History) -> float:
    return history.leads.get(_account_of(call), 0.0)


def _account_of(call: WaitingCall) -> Account:
    return call.priority.job_class, call.priority.tenant


def family_of(stage_id: str) -> str:
    """Return the FAMILY of FAMILY.STAGE."""
    return stage_id.rpartition(".")[0]
