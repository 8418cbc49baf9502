"""Compute each deployment's replica count from the pending work. This is the autoscaling policy that serve_config.yaml can name.

One policy decides for a whole Serve application, because the replicas that a stage needs depend on the throughput
of the other stages. The policy runs in Serve's controller, to which Serve sends this module's code as a pickle.

A stage's "need" is the number of replicas, with fractions, that would be busy if all pending work were to end
within the horizon (`horizon_seconds`). Pending work comes in groups of jobs that still need the same stages
(`live_work.py`).
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from ray.serve.autoscaling_policy import default_autoscaling_policy
from ray.serve.config import AutoscalingContext

from deployments.autoscaling.board import Post, the_board
from deployments.autoscaling.live_work import LiveWork, LiveWorkReader
from deployments.config.autoscaling import PolicyArgs
from deployments.config.defaults import FAMILY

READ_SECONDS = 1.0  # interval between reads of the pending work
NEED_TOLERANCE = 0.1  # a need that exceeds the replica count by less than this starts no further replica
EPSILON = 1e-9  # tolerance for the rounding error of sums
# Keys in Serve's state of a deployment: the smoothed need, and when it was computed.
NEED_KEY = "aiprod_need"
NEED_TIME_KEY = "aiprod_at"

Contexts = Mapping[str, AutoscalingContext]  # by the name of the deployment


@dataclass(frozen=True)
class Stage:
    """Holds a stage's current target replica count and its limits.

    `smoothed_need` is an earlier, larger need that decays exponentially, so that the stage scales down gradually.
    """

    replicas: int
    min_replicas: int
    max_replicas: int
    smoothed_need: float = 0.0


def needs_of(work: LiveWork, limits: Mapping[str, int], *, horizon: float) -> dict[str, float]:
    """Return each stage's need: the replicas that finish all work within `horizon` seconds.

    The jobs of a batch may have more time, which their group states in `group.horizon`.
    `limits` has each stage's max replicas. If a stage needs more than its limit, the jobs that still need it take
    longer, so their other stages need fewer replicas. Jobs that are past that stage are not affected.
    A stage never needs more replicas than it has jobs, because a job is at one stage at a time.
    """
    # A group's "span" is the seconds until the group is done: the horizon, but at least the time of one job at its
    # slowest stage. `group.seconds` has the group's total work at each stage, and `group.jobs` is its number of jobs.
    spans = [max(horizon, group.horizon, max(group.seconds.values()) / group.jobs) for group in work]
    for _ in limits:  # each round settles the tightest remaining bottleneck
        loads = {stage: _load(stage, work, spans) / limit for stage, limit in limits.items()}
        bottleneck = max(loads, key=loads.__getitem__)
        if loads[bottleneck] <= 1 + EPSILON:
            break
        # The bottleneck cannot keep up. Give its groups the shortest span that its max replicas can achieve.
        shortest = _span_of(bottleneck, work, spans, replicas=limits[bottleneck])
        spans = [max(span, shortest) if bottleneck in group.seconds else span for group, span in zip(work, spans, strict=True)]
    return {stage: _load(stage, work, spans) for stage in limits}


def _load(stage: str, work: LiveWork, spans: list[float]) -> float:
    """Return the stage's busy replicas if each group's work is spread over its span."""
    return sum(group.seconds[stage] / span for group, span in zip(work, spans, strict=True) if stage in group.seconds)


def _span_of(stage: str, work: LiveWork, spans: list[float], *, replicas: float) -> float:
    """Return the shortest span in which this many replicas can serve the stage's jobs. Groups with a longer span keep theirs."""
    groups = sorted((span, group.seconds[stage]) for group, span in zip(work, spans, strict=True) if stage in group.seconds)
    load = _load(stage, work, spans)  # busy replicas for the groups that keep their span
    seconds = 0.0  # total work of the other groups
    for index, (span, spent) in enumerate(groups):
        load = load - spent / span
        seconds = seconds + spent
        next_span = groups[index + 1][0] if index + 1 < len(groups) else math.inf
        if load < replicas and seconds <= (replicas - load) * next_span:
            return seconds / (replicas - load)
    return groups[-1][0]


def replicas_for(
    work: LiveWork,
    stages: Mapping[str, Stage],
    *,
    horizon: float,
    neighbours: Mapping[str, int] | None = None,
) -> dict[str, tuple[int, float]]:
    """Return each stage's replicas, and the need to remember for smoothing.

    A stage that any live job still needs has at least one replica, so that it has started before the job arrives, and stays while earlier
    stages are slow. `neighbours` has the most replicas of other applications' deployments.
    """
    needs = needs_of(work, _limits(work, stages, neighbours or {}), horizon=horizon)
    needed = {name for group in work for name in group.seconds}
    return {
        name: (_bounded(needs[name], stage, is_needed=name in needed), max(needs[name], stage.smoothed_need))
        for name, stage in stages.items()
    }


def _limits(work: LiveWork, stages: Mapping[str, Stage], others: Mapping[str, int]) -> dict[str, int]:
    """Return the most replicas of these stages, and of the others that their jobs need."""
    limits = {name: stage.max_replicas for name, stage in stages.items()}
    limits |= {name: others[name] for group in work for name in group.seconds if name in others}
    return {name: max(limit, 1) for name, limit in limits.items()}


def _post(context: AutoscalingContext, work: LiveWork | None, *, useful: float) -> Post:
    seconds = defaultdict[float, float](float)
    for group in work or ():
        if context.deployment_name in group.seconds:
            seconds[group.horizon] += group.seconds[context.deployment_name]
    return Post(
        at=context.current_time or 0.0,
        target=context.target_num_replicas,
        ready=context.current_num_replicas,
        min_replicas=context.capacity_adjusted_min_replicas,
        max_replicas=context.capacity_adjusted_max_replicas,
        useful=math.ceil(useful - EPSILON),
        is_needed=bool(seconds) or context.total_num_requests > 0,
        work=None if work is None else seconds,
        first=max(context.capacity_adjusted_min_replicas, (context.config and context.config.initial_replicas) or 1),
    )


def _full_name(context: AutoscalingContext) -> str:
    return f"{context.app_name}.{context.deployment_name}"


def _now(contexts: Contexts) -> float:
    return max(context.current_time or 0.0 for context in contexts.values())


def _bounded(need: float, stage: Stage, *, is_needed: bool) -> int:
    fewest = math.ceil(need - NEED_TOLERANCE)
    enough = math.ceil(need)
    count = max(min(max(stage.replicas, fewest), enough), math.floor(stage.smoothed_need + 0.5), 1 if is_needed else 0)
    return min(max(count, stage.min_replicas), stage.max_replicas)


def faded(need: float, elapsed: float, *, smoothing: float) -> float:
    """Return what is left of an earlier need after this many seconds."""
    return need * math.exp(-elapsed / smoothing) if smoothing else 0.0


class WorkPolicy:
    """Serve's autoscaling policy for a family or a shared process.

    It never blocks Serve's controller: a thread reads what the dispatchers publish.
    Serve applies each deployment's delays to the answer, and lets a replica end its calls before it stops.
    """

    def __init__(self, **kwargs: Any) -> None:
        self._args = PolicyArgs.model_validate(kwargs)
        self._reader: LiveWorkReader | None = None

    def __call__(self, contexts: Mapping[Any, AutoscalingContext]) -> tuple[dict[Any, float], dict[Any, dict[str, Any]]]:
        """Return replicas and state for each deployment. Without recent news of live work, Serve's count of ongoing requests decides."""
        work = self._live_work(next((context.app_name for context in contexts.values()), None))
        # Plans name stages only; the family's root has work when somebody calls it.
        scaled = {each.deployment_name: each for each in contexts.values()}
        scaled.pop(FAMILY, None)
        wanted = self._decide(scaled, work) if scaled else {}
        counts: dict[Any, float] = {}
        states: dict[Any, dict[str, Any]] = {}
        for deployment_id, context in contexts.items():
            if context.deployment_name in wanted:
                counts[deployment_id], need = wanted[context.deployment_name]
                states[deployment_id] = {NEED_KEY: need, NEED_TIME_KEY: context.current_time}
            else:
                counts[deployment_id] = default_autoscaling_policy(context)[0]
        return counts, states

    def _decide(self, contexts: Contexts, work: LiveWork | None) -> dict[str, tuple[int, float]]:
        """Return the replicas and the need of each deployment that is not left to Serve."""
        stages = {name: self._stage(context) for name, context in contexts.items()}
        counts = self._divide_gpus(contexts, stages, work)
        if work is None:
            return {name: (count, 0.0) for name, count in counts.items()}
        if the_board().holds([_full_name(each) for each in contexts.values()], now=_now(contexts)):
            stages = {name: replace(each, max_replicas=max(each.replicas, each.min_replicas, 1)) for name, each in stages.items()}
        stages |= {name: Stage(count, count, count) for name, count in counts.items()}
        neighbours = the_board().maxima | the_board().counts
        return replicas_for(work, stages, horizon=self._args.horizon_seconds, neighbours=neighbours)

    def _divide_gpus(
        self,
        contexts: Contexts,
        stages: Mapping[str, Stage],
        work: LiveWork | None,
    ) -> dict[str, int]:
        """Post the deployments on the board, and return the replicas of those on fixed GPUs."""
        board = the_board()
        now = _now(contexts)
        at_once = tuple(group._replace(horizon=0.0) for group in work or ())
        useful = needs_of(at_once, _limits(at_once, stages, board.maxima), horizon=READ_SECONDS)
        names = {_full_name(context): name for name, context in contexts.items()}
        posts = {full: _post(contexts[name], work, useful=useful[name]) for full, name in names.items()}
        board.post(posts, now=now)
        counts: dict[str, int] = {}
        for gpus in self._args.cards:
            counts |= board.divide(gpus, now=now)
        return {name: counts[full] for full, name in names.items() if full in counts}

    def _stage(self, context: AutoscalingContext) -> Stage:
        now = context.current_time or 0.0
        need = context.policy_state.get(NEED_KEY, 0.0)
        at = context.policy_state.get(NEED_TIME_KEY, now)
        return Stage(
            replicas=context.target_num_replicas,
            min_replicas=context.capacity_adjusted_min_replicas,
            max_replicas=context.capacity_adjusted_max_replicas,
            smoothed_need=faded(need, max(now - at, 0.0), smoothing=self._args.smoothing_seconds),
        )

    def _live_work(self, application: str | None) -> LiveWork | None:
        """Return the latest record of the live work, or None if there is no recent one."""
        if application is None:
            return None
        if self._reader is None:
            self._reader = LiveWorkReader(application, period=READ_SECONDS, stale_after=self._args.stale_seconds)
        return self._reader.read()
