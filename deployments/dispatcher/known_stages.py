"""Track which stages of the cluster are available, so that a dispatcher claims only jobs that it can run. Hold handles to them.

Another cluster may share the job table, as during an upgrade, and may run the jobs that this one cannot.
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
from deployments.head.last_answer import LastAnswer
from deployments.head.stages import not_running
from deployments.head.survey import Survey

SILENT_SECONDS = 10.0  # Ray's head counts as lost after this long without a response


@dataclass(frozen=True)
class Stages:
    """Describes which stages are available. Stages are named FAMILY.STAGE.

    absent    stages that cannot respond, each with the reason: a job that waits for one is requeued
    missing   the absent stages, and those that load for the first time: a job that needs one is not claimed
    empty     stages without a replica, which only the head can start
    families  the families with at least one stage that is not missing
    spare     how many calls this dispatcher's batch jobs may have at each stage
    hosts     the application of each stage that is in a shared process
    """

    absent: Mapping[str, str] = field(default_factory=dict[str, str])
    missing: frozenset[str] = frozenset()
    empty: frozenset[str] = frozenset()
    families: tuple[str, ...] = ()
    is_draining: bool = False
    spare: Mapping[str, int] = field(default_factory=dict[str, int])
    hosts: Mapping[str, str] = field(default_factory=dict[str, str])


class KnownStages:
    """Caches the latest survey of these families' stages."""

    def __init__(self, families: Mapping[str, Family], cluster: Cluster) -> None:
        self._cluster = cluster
        self._answer = LastAnswer(self._look, unknown=Stages())
        self._stages = {name: stages_of(family) for name, family in families.items()}
        self._handles: dict[str, dict[str, DeploymentHandle]] = {}
        self._hosts: dict[str, dict[str, str]] = {}  # the applications in which the handles were looked up
        self._started: set[str] = set()

    async def get(self) -> Stages:
        """Ask the head, and return `now`."""
        await self._answer.get()
        return self.now

    @property
    def now(self) -> Stages:
        """The last answer, and what follows if the head is lost since."""
        last = self._answer.value
        if self._answer.silent_seconds < SILENT_SECONDS:
            return last
        lost = dict.fromkeys(last.empty, "none can start without the head")
        return replace(last, absent={**last.absent, **lost}, missing=last.missing | last.empty)

    def handles(self, family: str) -> dict[str, DeploymentHandle]:
        """Return handles to a family's stages. Raises UnavailableError when it has never been deployed."""
        if family not in self._handles:
            raise not_running(family)
        return self._handles[family]

    def _look(self) -> Stages:
        survey = self._cluster.survey()
        for family in self._stages.keys() & survey.applications.keys():
            hosts = survey.hosts_of(family, self._stages[family])
            if hosts != self._hosts.get(family):  # it is new, or was deployed in another form
                self._handles.pop(family, None)
                self._hosts.pop(family, None)
                with suppress(UnavailableError):  # its application is still being built
                    self._handles[family] = self._cluster.find_stages(family, stages=self._stages[family], hosts=hosts)
                    self._hosts[family] = hosts
        places = {f"{family}.{stage}": family for family, stages in self._stages.items() for stage in stages}
        there = {place for place in survey.serving | survey.loading if places.get(place) in self._handles}
        self._started |= there & survey.serving
        # A stage that has served and loads again is waited for: without calls, autoscaling could stop it before it is ready.
        usable = there & self._started
        return Stages(
            absent={place: survey.why_unplaced(place) or "it is not deployed, or fails to start" for place in places.keys() - there},
            missing=frozenset(places.keys() - usable),
            empty=frozenset(there - survey.replicas.keys()),
            families=tuple(sorted({places[place] for place in usable})),
            is_draining=self._cluster.is_draining(),
            spare={place: _spare(place, survey) for place in (*places, f"{API}.{MODERATOR}")},
            hosts=survey.hosts,
        )


def _spare(place: str, survey: Survey) -> int:
    """Return this dispatcher's share of half of the calls that each replica accepts: at least one, which starts a stage without any."""
    calls = survey.replicas.get(place, 0) * max(survey.accepted.get(place, 1) // 2, 1)
    return max(math.ceil(calls / survey.replicas.get(f"{API}.{DISPATCHER}", 1)), 1)
