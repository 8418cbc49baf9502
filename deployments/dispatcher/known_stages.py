"""Track which stages of the cluster are available, so that a dispatcher claims only jobs that it can run.

A job that this cluster cannot run stays in the queue. Another cluster may share the job database, as during an upgrade,
and may run that job. This module also holds the Serve handles through which the dispatcher calls the stages.
"""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import UnavailableError
from aiprod_components.families.base import Family
from aiprod_components.stages import stages_of
from deployments.config.defaults import API, DISPATCHER, MODERATOR
from deployments.head.cluster import Cluster
from deployments.head.last_answer import CachedHeadQuery
from deployments.head.stages import not_running_error
from deployments.head.survey import Survey

HEAD_LOST_SECONDS = 10.0  # Ray's head counts as lost after this long without a response


@dataclass(frozen=True)
class StageAvailability:
    """Describes which stages are available. A stage is named FAMILY.STAGE, which the code calls its `stage_id`.

    down              the stages that cannot respond, each with the reason; a job that waits for such a stage is requeued
    missing           the stages that are down or are loading for the first time; a job that needs such a stage is not claimed
    without_replicas  the deployed stages that have no replica now; they cannot get a replica while Ray's head is lost
    families          the families with at least one stage that is not missing
    is_draining       whether an operator has told the dispatchers to claim no more jobs
    max_batch_calls   for each stage: the max number of concurrent calls that this dispatcher may send for batch jobs
    shared_apps       for each stage that shares a process with other stages: the Serve application of that process
    """

    down: Mapping[str, str] = field(default_factory=dict[str, str])
    missing: frozenset[str] = frozenset()
    without_replicas: frozenset[str] = frozenset()
    families: tuple[str, ...] = ()
    is_draining: bool = False
    max_batch_calls: Mapping[str, int] = field(default_factory=dict[str, int])
    shared_apps: Mapping[str, str] = field(default_factory=dict[str, str])


class KnownStages:
    """Caches the availability of these families' stages, as Serve's controller last reported it."""

    def __init__(self, families: Mapping[str, Family], cluster: Cluster) -> None:
        self._cluster = cluster
        self._query = CachedHeadQuery(self._query_availability, unknown=StageAvailability())
        self._stages = {name: stages_of(family) for name, family in families.items()}
        self._handles: dict[str, dict[str, DeploymentHandle]] = {}
        # By family: the value of `StageAvailability.shared_apps` when the handles were looked up. A change requires new handles.
        self._shared_apps: dict[str, dict[str, str]] = {}
        self._started: set[str] = set()  # the stages that have been seen serving

    async def get(self) -> StageAvailability:
        """Refresh the cached availability from Ray's head, and return it."""
        await self._query.get()
        return self.now

    @property
    def now(self) -> StageAvailability:
        """The last known availability. If the head has been lost since, stages without a replica count as down."""
        last = self._query.value
        if self._query.silent_seconds < HEAD_LOST_SECONDS:
            return last
        lost = dict.fromkeys(last.without_replicas, "none can start without the head")
        return replace(last, down={**last.down, **lost}, missing=last.missing | last.without_replicas)

    def handles(self, family: str) -> dict[str, DeploymentHandle]:
        """Return handles to a family's stages. Raises UnavailableError when it has never been deployed."""
        if family not in self._handles:
            raise not_running_error(family)
        return self._handles[family]

    def _query_availability(self) -> StageAvailability:
        survey = self._cluster.survey()
        for family in self._stages.keys() & survey.applications.keys():
            shared_apps = survey.shared_apps_of(family, self._stages[family])
            if shared_apps != self._shared_apps.get(family):  # it is new, or was deployed in another form
                self._handles.pop(family, None)
                self._shared_apps.pop(family, None)
                with suppress(UnavailableError):  # its application is still being built
                    self._handles[family] = self._cluster.find_stages(family, stages=self._stages[family], shared_apps=shared_apps)
                    self._shared_apps[family] = shared_apps
        stage_ids = {f"{family}.{stage}": family for family, stages in self._stages.items() for stage in stages}
        there = {stage_id for stage_id in survey.serving | survey.loading if stage_ids.get(stage_id) in self._handles}
        self._started |= there & survey.serving
        # A stage that has served and loads again is waited for: without calls, autoscaling could stop it before it is ready.
        usable = there & self._started
        return StageAvailability(
            down={
                stage_id: survey.why_unplaced(stage_id) or "it is not deployed, or fails to start" for stage_id in stage_ids.keys() - there
            },
            missing=frozenset(stage_ids.keys() - usable),
            without_replicas=frozenset(there - survey.replicas.keys()),
            families=tuple(sorted({stage_ids[stage_id] for stage_id in usable})),
            is_draining=self._cluster.is_draining(),
            max_batch_calls={stage_id: _max_batch_calls(stage_id, survey) for stage_id in (*stage_ids, f"{API}.{MODERATOR}")},
            shared_apps=survey.shared_apps,
        )


def _max_batch_calls(stage_id: str, survey: Survey) -> int:
    """Return how many batch calls this dispatcher may send to a stage at once.

    Batch jobs may use half of each replica's `max_ongoing_requests`, divided among the dispatchers. The result is at least 1, so
    that a call can start a stage that has no replica.
    """
    calls = survey.replicas.get(stage_id, 0) * max(survey.max_ongoing_requests.get(stage_id, 1) // 2, 1)
    return max(math.ceil(calls / survey.replicas.get(f"{API}.{DISPATCHER}", 1)), 1)
