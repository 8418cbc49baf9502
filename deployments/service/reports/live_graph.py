"""Build the response to GET /v1/graph: each model's stages with their replicas, load and bottleneck.

The response is computed from Serve's status, the calls that the dispatchers have counted, and the job queue.
A pool is a deployment: a set of replicas that serve one or more stages.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from deployments.config.defaults import API, MODERATOR
from deployments.head.survey import Survey
from deployments.jobs.gauges import ModelJobs, QueueSnapshot, zero_job_counts
from deployments.messages.activity import WINDOW_SECONDS, Activity, StageActivity
from deployments.messages.weights import StageWeights

ABSENT = "ABSENT"  # the status of an application that Serve does not know
FINGERPRINT_DIGITS = 12  # digits of a weights fingerprint that are shown
# The reason that is shown for a model that has jobs, but is not in the config.
UNSERVED_REASON = "this server's config has no such model; its queued jobs will fail"
# These stages answer many calls at once, so the time that they spend in calls says little about their load.
# `engine` is the stage that forwards requests to a remote server.
STAGES_WITHOUT_UTILIZATION = (MODERATOR, "engine")
# A pool counts as delaying jobs once its utilization reaches SATURATED_UTILIZATION, or its mean wait reaches LONG_WAIT_SECONDS.
SATURATED_UTILIZATION = 0.85
LONG_WAIT_SECONDS = 1.0

PoolState = Literal["serving", "asleep", "loading", "down"]


class Load(TypedDict):
    """The load of a stage or a pool. `busy` is its utilization."""

    replicas: int
    running: Annotated[int, Field(description="Steps that have begun.")]
    queued: Annotated[int, Field(description="Steps that wait to begin.")]
    busy: Annotated[
        float | None,
        Field(description="Fraction of the last minute that the replicas spent computing for this stage or pool, from 0 to 1."),
    ]
    wait_seconds: Annotated[
        float | None,
        Field(description="Mean time that steps waited in the last minute. Steps that are still waiting count too."),
    ]


class GraphStage(Load):
    """A stage of a model. `replicas` counts the replicas of its pool; the other figures are for this stage alone."""

    name: str
    pool: str
    feeds: Annotated[
        list[str],
        Field(description="The stages that have received this stage's results. A stage of another model is named MODEL.STAGE."),
    ]
    weights: NotRequired[Annotated[str, Field(description="The first digits of the fingerprint (hash) of the stage's weights.")]]
    fault: NotRequired[Annotated[str, Field(description="Why new weights were not loaded.")]]


class GraphPool(Load):
    """A deployment. Its replicas may serve several stages, also of several models."""

    state: Annotated[PoolState, Field(description="`asleep`: scaled to zero until a job comes.")]
    reason: Annotated[str | None, Field(description="Why no node can host a replica.")]


class GraphModel(TypedDict):
    """A model with its stages, in the order of the work."""

    status: Annotated[str, Field(description="Ray Serve's status of its application.")]
    stages: list[GraphStage]
    bottleneck: Annotated[str | None, Field(description="The stage that holds its jobs up.")]
    jobs: ModelJobs
    fault: NotRequired[Annotated[str, Field(description="Why it cannot be served.")]]


class JobCounts(TypedDict):
    """The live jobs of all tenants."""

    queued: int
    in_progress: int


class Graph(TypedDict):
    """The models and the pools that serve them, by name."""

    families: dict[str, GraphModel]
    pools: dict[str, GraphPool]
    jobs: JobCounts
    dispatchers: Annotated[int, Field(description="How many answered. With 0, loads are unknown.")]
    paused: Annotated[bool, Field(description="Whether the server is paused or drained.")]
    head_silent_seconds: Annotated[
        float,
        Field(description="Age of the numbers of replicas while Ray's head does not answer."),
    ]


class TenantGraph(Graph):
    """The models and the pools that serve them, by name."""

    held: Annotated[bool, Field(description="Whether your tenant's `max_running` is 0, so that none of your jobs starts.")]


@dataclass(frozen=True)
class Stage:
    """A stage as it was observed. `unclaimed` jobs stay in the queue since it does not serve."""

    family: str
    name: str
    pool: str
    activities: Sequence[StageActivity]
    unclaimed: int

    def total(self, figure: str) -> float:
        return sum(activity.get(figure, 0) for activity in self.activities)

    @property
    def steps(self) -> float:
        return self.total("running") + self.total("queued") + self.unclaimed

    @property
    def feeds(self) -> list[str]:
        targets = {target for activity in self.activities for target in activity.get("feeds", ())}
        return sorted(name if family == self.family else f"{family}.{name}" for family, name in targets)


@dataclass(frozen=True)
class Observed:
    """All that a graph is made from.

    `stages`, `load_errors` and `weights` are by family, and `unclaimed` is by FAMILY.STAGE.
    """

    stages: Mapping[str, Sequence[str]]
    load_errors: Mapping[str, str]
    survey: Survey
    weights: Mapping[str, Mapping[str, StageWeights]]
    activities: Sequence[Activity]
    unclaimed: Mapping[str, int]
    flow: QueueSnapshot
    is_draining: bool = False
    head_silence: float = 0.0


def describe_graph(observed: Observed) -> Graph:
    by_family: dict[str, list[Stage]] = defaultdict(list)
    by_pool: dict[str, list[Stage]] = defaultdict(list)
    for family, names in observed.stages.items():
        for name in names:
            stage = _observe_stage(family, name, observed)
            by_family[family].append(stage)
            by_pool[stage.pool].append(stage)
    pools = {name: Pool(name, stages, observed.survey) for name, stages in by_pool.items()}
    jobs = observed.flow.jobs
    awaited = [family for family, counts in jobs.items() if counts["queued"]]
    families = dict.fromkeys([*observed.stages, *observed.load_errors, *awaited])
    return Graph(
        families={name: _describe_model(name, by_family[name], pools, observed) for name in families},
        pools={name: pool.describe() for name, pool in pools.items()},
        jobs=JobCounts(
            queued=sum(counts["queued"] for counts in jobs.values()),
            in_progress=sum(counts["in_progress"] for counts in jobs.values()),
        ),
        dispatchers=len(observed.activities),
        paused=observed.flow.is_paused or observed.is_draining,
        head_silent_seconds=round(observed.head_silence, 1),
    )


def _observe_stage(family: str, name: str, observed: Observed) -> Stage:
    place = f"{API if name == MODERATOR else family}.{name}"
    activities = [activity.get(family, {}).get(name, {}) for activity in observed.activities]
    pool = observed.survey.deployment_of(place)
    return Stage(family, name, pool, activities, observed.unclaimed.get(place, 0))


class Pool:
    """Groups the stages of one deployment."""

    def __init__(self, name: str, stages: Sequence[Stage], survey: Survey) -> None:
        self._name = name
        self._stages = stages
        self._survey = survey
        self._replicas = survey.replicas.get(name, 0)
        # There were more replicas a moment ago, if more was computed than these can.
        self._seconds = max(self._replicas * WINDOW_SECONDS, _total(stages, "busy_seconds"))
        self._load = self.load_of(stages)

    def describe(self) -> GraphPool:
        reason = self._survey.unplaced.get(self._name)
        return {**self._load, "state": self._state(), "reason": reason}

    def load_of(self, stages: Sequence[Stage]) -> Load:
        """Return the load that some of its stages put on the pool."""
        busy = None
        if self._replicas and not any(stage.name in STAGES_WITHOUT_UTILIZATION for stage in stages):
            busy = round(_total(stages, "busy_seconds") / self._seconds, 3)
        waits = _total(stages, "waits")
        unclaimed: dict[str, int] = defaultdict(int)
        for stage in stages:  # the same job waits for each of its family's stages
            unclaimed[stage.family] = max(unclaimed[stage.family], stage.unclaimed)
        return Load(
            replicas=self._replicas,
            running=int(_total(stages, "running")),
            queued=int(_total(stages, "queued")) + sum(unclaimed.values()),
            busy=busy,
            wait_seconds=round(_total(stages, "waited_seconds") / waits, 3) if waits else None,
        )

    @property
    def delay(self) -> float:
        """Return the seconds for which it has lately held jobs up; 0 if it keeps up with them."""
        if self._load["queued"] and not self._replicas:
            return float("inf")
        busy = self._load["busy"] or 0.0
        wait = self._load["wait_seconds"] or 0.0
        # The long waits of a cold start say nothing once its jobs have moved on.
        has_backlog = wait >= LONG_WAIT_SECONDS and any(stage.steps for stage in self._stages)
        if busy < SATURATED_UTILIZATION and not has_backlog:
            return 0.0
        return _total(self._stages, "waited_seconds") + busy * WINDOW_SECONDS

    def _state(self) -> PoolState:
        if self._name in self._survey.serving:
            return "serving" if self._replicas else "asleep"
        return "loading" if self._name in self._survey.loading else "down"


def _describe_model(
    family: str,
    stages: Sequence[Stage],
    pools: Mapping[str, Pool],
    observed: Observed,
) -> GraphModel:
    weights = observed.weights.get(family, {})
    model = GraphModel(
        status=observed.survey.applications.get(family, ABSENT),
        stages=[_describe_stage(each, pools[each.pool], weights.get(each.name)) for each in stages],
        bottleneck=_find_bottleneck(stages, pools),
        jobs=observed.flow.jobs.get(family, zero_job_counts()),
    )
    if family not in observed.stages:
        model["fault"] = observed.load_errors.get(family, UNSERVED_REASON)
    return model


def _describe_stage(stage: Stage, pool: Pool, weights: StageWeights | None) -> GraphStage:
    described: GraphStage = {"name": stage.name, "pool": stage.pool, "feeds": stage.feeds, **pool.load_of([stage])}
    if weights is not None:
        described["weights"] = weights.fingerprint[:FINGERPRINT_DIGITS]
        if weights.fault is not None:
            described["fault"] = weights.fault
    return described


def _find_bottleneck(stages: Sequence[Stage], pools: Mapping[str, Pool]) -> str | None:
    """Return the stage of a model whose pool delays its jobs most.

    In a shared process that is the stage which takes most of the time, wherever the jobs wait.
    """
    used = [stage for stage in stages if stage.steps or stage.total("waits")]
    slow = [stage for stage in used if pools[stage.pool].delay]
    if not slow or not any(stage.steps for stage in stages):
        return None

    def blame(stage: Stage) -> tuple[float, ...]:
        return pools[stage.pool].delay, stage.total("busy_seconds"), stage.steps

    return max(slow, key=blame).name


def _total(stages: Sequence[Stage], figure: str) -> float:
    return sum(stage.total(figure) for stage in stages)
