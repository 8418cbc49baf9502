"""Collect the cluster's status for the API, by asking Ray's head, the dispatchers and the database.

There are three reports: the graph of stages with their current state, the Prometheus metrics, and the steps of running jobs.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from prometheus_client.metrics_core import Metric as MetricFamily
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import DatabaseReplacedError, DatabaseUnavailableError
from aiprod_components.stages import stages_of
from deployments.api.metrics_page import render_metrics
from deployments.api.request_metrics import collect_requests
from deployments.config.defaults import MODERATOR
from deployments.config.families import LoadedFamilies
from deployments.config.settings import ApiArgs
from deployments.head.cluster import Cluster
from deployments.head.last_answer import CachedHeadQuery
from deployments.head.peer import PeerDeployment
from deployments.head.survey import Survey
from deployments.jobs.db.threads import in_database_thread
from deployments.messages.activity import SentStep
from deployments.messages.weights import StageWeights
from deployments.service.reports.live_graph import ABSENT, Graph, Observed, describe_graph
from deployments.storage.stores import Storage

CALL_TIMEOUT_SECONDS = 1.5  # timeout for calls to dispatchers and ingresses
RAY_FILES = ("sockets/raylet*", "sockets/plasma_store*", "logs")  # what a new worker needs in Ray's session folder
RAY_FILES_REMOVED = (
    "Ray's temporary files were removed while the server was running, so no stage can start; "
    "restart the server, with RAY_TMPDIR set to a folder that nothing cleans"
)


@dataclass(frozen=True)
class HeadReport:
    """Holds what Ray's head has answered about the cluster. This is an input of the reports."""

    survey: Survey = field(default_factory=Survey)  # the state of the applications, deployments and replicas
    weights: Mapping[str, Mapping[str, StageWeights]] = field(default_factory=dict)  # weight fingerprints, by family and stage
    is_draining: bool = False  # whether an operator has told the dispatchers to claim no more jobs


def _find_ray_files(session: Path | None) -> list[Path]:
    return [] if session is None else [path for pattern in RAY_FILES for path in session.glob(pattern)]


class ClusterReport:
    """Builds the cluster's reports for one ingress. The reports cover the whole cluster, whichever ingress builds them."""

    def __init__(
        self,
        args: ApiArgs,
        loaded: LoadedFamilies,
        storage: Storage,
        *,
        cluster: Cluster,
        dispatchers: DeploymentHandle,
        ingresses: PeerDeployment | None = None,
    ) -> None:
        # A CachedHeadQuery caches a query's result, and returns the cached result if the next query is not answered in time.
        # Before the first answer, it returns `unknown`. The class works for any slow query, so the check for lost files uses it too.
        self.head = CachedHeadQuery(self._ask_head, unknown=HeadReport())
        self._failure = CachedHeadQuery[str | None](self._find_failure, unknown=None)
        self._ray_files = _find_ray_files(cluster.session_folder())
        self._args = args
        self._loaded = loaded
        self._storage = storage
        self._cluster = cluster
        self._dispatchers = dispatchers
        self._ingresses = ingresses
        self._stages = {name: stages_of(family) for name, family in loaded.families.items()}

    def states(self, known: HeadReport) -> dict[str, str]:
        """Return the status of each Serve application. A configured application that is not deployed has status ABSENT.

        `known` is the head's latest answer.
        """
        return {**dict.fromkeys(self._loaded.names, ABSENT), **known.survey.applications}

    async def check_files(self) -> dict[str, str]:
        """Return the fields that replace those of `/readyz` if the database or Ray's files were removed or replaced."""
        error = await self._failure.get()
        return {} if error is None else {"status": "failed", "error": error}

    def _find_failure(self) -> str | None:
        # An outage is no failure of this ingress: it ends by itself, and affects all ingresses alike.
        with suppress(DatabaseUnavailableError):
            try:
                self._storage.database.check_identity()
            except DatabaseReplacedError as error:
                return error.message
        return None if all(path.exists() for path in self._ray_files) else RAY_FILES_REMOVED

    async def graph(self) -> Graph:
        known, activities, flow = await asyncio.gather(
            self.head.get(),
            self._ask("activity"),
            in_database_thread(self._storage.gauges.read_queue_snapshot),
        )
        checks = () if self._args.moderation is None else (MODERATOR,)
        observed = Observed(
            stages={family: (*stages, *checks) for family, stages in self._stages.items()},
            load_errors=self._loaded.load_errors,
            survey=known.survey,
            weights=known.weights,
            activities=activities,
            unclaimed=await self._count_unclaimed(known.survey),
            flow=flow,
            is_draining=known.is_draining,
            head_silence=self.head.silent_seconds,
        )
        return describe_graph(observed)

    async def metrics(self) -> bytes:
        gauges, graph, counters, requests = await asyncio.gather(
            in_database_thread(self._storage.gauges.read),
            self.graph(),
            self._ask("figures"),
            self._count_requests(),
        )
        # Not in the store's threads, which may all wait for a bucket.
        disks = await in_database_thread(self._storage.measure_disks)
        return render_metrics(
            gauges,
            args=self._args,
            applications=self.states(self.head.value),
            graph=graph,
            counters=counters,
            disks=disks,
            requests=requests,
        )

    async def sent_steps(self, ids: Sequence[str]) -> dict[str, list[SentStep]]:
        answers = await self._ask("sent_steps", ids)
        return {job: steps for answer in answers for job, steps in answer.items()}

    def _ask_head(self) -> HeadReport:
        fetch = self._cluster.fetch_weights
        weights = {family: fetch(family, stages) for family, stages in self._stages.items()}
        return HeadReport(self._cluster.survey(), weights, self._cluster.is_draining())

    async def _count_unclaimed(self, survey: Survey) -> dict[str, int]:
        """Count the queued jobs that need each stage which does not serve."""
        places = [f"{family}.{name}" for family, names in self._stages.items() for name in names]
        missing = [place for place in places if place not in survey.serving]
        if not missing:
            return {}
        return await in_database_thread(self._storage.jobs.count_waiting_for, missing)

    async def _count_requests(self) -> list[list[MetricFamily]]:
        """Return the request metrics of the ingresses that answer in time, or else this one's."""
        answers: list[list[MetricFamily] | Exception] = []
        if self._ingresses is not None:
            with suppress(RayError, RayServeException, TimeoutError):
                async with asyncio.timeout(2 * CALL_TIMEOUT_SECONDS):
                    calls = (await self._ingresses.handle()).broadcast("figures")
                    # Only the blocking form keeps the others' answers when one is late.
                    answers = await asyncio.to_thread(calls.results, timeout_s=CALL_TIMEOUT_SECONDS, return_exceptions=True)
        return [each for each in answers if isinstance(each, list)] or [collect_requests()]

    async def _ask(self, method: str, *arguments: object) -> list[Any]:
        """Ask all dispatchers. Returns an empty list when one does not answer in time."""
        try:
            asking = self._dispatchers.broadcast(method, *arguments).results_async()
            return await asyncio.wait_for(asking, CALL_TIMEOUT_SECONDS)
        except RayError, RayServeException, TimeoutError:
            return []
