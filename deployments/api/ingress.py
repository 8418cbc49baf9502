"""The deployment that answers HTTP and gRPC requests, and reports on the cluster."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from fastapi import FastAPI
from ray import serve
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.plan import split_place
from aiprod_components.stages import stages_of
from deployments import ray_internals
from deployments.api.grpc.servicer import GrpcService, add_grpc_methods
from deployments.api.http.app import make_app
from deployments.api.http.server_routes import ClusterStatus, health_of
from deployments.api.local_clients import check_exposure
from deployments.api.metrics_page import page
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs
from deployments.head.cluster import RAY, Cluster
from deployments.head.last_answer import LastAnswer
from deployments.head.notices import Notices
from deployments.head.own_replica import deployment_options
from deployments.head.survey import Survey
from deployments.jobs.threads import in_database_thread
from deployments.messages.weights import StageWeights
from deployments.service.reading.request_reader import RequestReader
from deployments.service.videos import Dispatchers, VideoService
from deployments.storage.stores import check_shared_storage, open_storage
from deployments.telemetry.logs import logger
from deployments.telemetry.starting import start

log = logger(__name__)

ANSWER_SECONDS = 1.5  # to wait for the dispatchers' answers
DIGITS = 12  # of a fingerprint, in answers
CANCEL_SECONDS = 35.0  # to wait until a cancelled job's replica has finished its current step
RAYS_CALLS, SPARE_CALLS = 1000, 100  # that Ray runs at once in any replica; that no stream may take


@dataclass(frozen=True)
class Known:
    """What the head said last: the cluster, and the weights by family and stage, and whether it is drained."""

    survey: Survey = field(default_factory=Survey)
    weights: Mapping[str, Mapping[str, StageWeights]] = field(default_factory=dict[str, Mapping[str, StageWeights]])
    is_draining: bool = False


@serve.ingress()
@add_grpc_methods
class Ingress:
    """Validates requests and stores jobs. Computes nothing: this process does not load torch."""

    def __init__(self, args: ApiArgs, dispatcher: DeploymentHandle, cluster: Cluster = RAY) -> None:
        start()
        self._cluster = cluster
        check_shared_storage(args, machines=cluster.count_machines())
        if (client := ray_internals.serve_client.load()(raise_if_no_controller_running=False)) is not None:  # None in Serve's local mode
            check_exposure(args, host=client.http_config.host or "0.0.0.0")
        self._loaded = load_families(args)
        self._reader = RequestReader(self._loaded.families, faults=self._loaded.faults, default=self._loaded.default).prepare()
        self._dispatcher = cluster.connected(dispatcher)
        self._head = LastAnswer(self._ask_head, unknown=Known())
        self._waking = Notices(lambda ids: self._dispatcher.wake.remote(), about="new jobs")
        storage = open_storage(args)
        self._args, self._gauges, self._jobs = args, storage.gauges, storage.jobs
        self._measure_disks = storage.measure_disks
        self._service = VideoService(args, self._reader, storage, Dispatchers(self._wake, self._cancel), most_streams=_most_streams())
        self.grpc_service = GrpcService(self._service, health=self._health, local_only=not args.keys)

    def __serve_build_asgi_app__(self) -> FastAPI:
        cluster = ClusterStatus(
            self._readiness,
            self._graph,
            self._metrics,
            keys=self._args.keys,
            allowed_origins=self._args.allowed_origins,
            public_url=self._args.public_url,
        )
        return make_app(self._service, self._reader, cluster)

    async def check_health(self) -> None:
        """Follow the cluster until it is ready: otherwise the last answer of a head that is lost later could be that it starts."""
        if self._health_of(self._head.value)["status"] != "ready":
            self._head.refresh()

    async def look_at_jobs(self, ids: Sequence[str] = ()) -> None:
        """Look at these jobs, if clients wait for them: a dispatcher has ended them."""
        self._service.look_at_jobs(ids)

    async def _wake(self) -> None:
        """Tell a dispatcher about a new job, without waiting: it also polls the database."""
        self._waking.send()

    async def _cancel(self, job_id: str) -> None:
        try:
            await asyncio.wait_for(self._dispatcher.broadcast("cancel", job_id).results_async(), CANCEL_SECONDS)
        except (RayError, RayServeException, TimeoutError) as error:
            # The job's row is cancelled already; the dispatcher sees it at its next heartbeat.
            log.warning("telling the dispatcher to cancel %s failed: %s", job_id, type(error).__name__)

    def _ask_head(self) -> Known:
        weights = {name: self._cluster.fetch_weights(name, stages_of(family)) for name, family in self._loaded.families.items()}
        return Known(self._cluster.survey(), weights, self._cluster.is_draining())

    def _states(self, known: Known) -> dict[str, str]:
        return {**dict.fromkeys(self._loaded.names, "ABSENT"), **known.survey.applications}

    def _health_of(self, known: Known) -> dict[str, Any]:
        return health_of(self._states(known), weakened=known.survey.weakened)

    async def _health(self) -> dict[str, Any]:
        return self._health_of(await self._head.get())

    async def _readiness(self) -> dict[str, Any]:
        known = await self._head.get()
        silent = self._head.silent_seconds
        warnings = {  # it is ready all the same: jobs are accepted
            f"Ray's head does not answer; this is the state of {silent:.0f} s ago": silent > 0,
            "this cluster is drained, and leaves all jobs to another; `aiprod drain --undo` reverses that": known.is_draining,
        }
        warning = "; ".join(text for text, holds in warnings.items() if holds)
        return {**self._health_of(known), "unplaced": dict(known.survey.unplaced), **({"warning": warning} if warning else {})}

    async def _graph(self) -> dict[str, Any]:
        return (await self._survey())[0]

    async def _survey(self) -> tuple[dict[str, Any], dict[str, str]]:
        """Return the graph and the applications' states."""
        known, activities = await asyncio.gather(self._head.get(), self._ask("activity"))
        activities.append(await self._count_unclaimed(known.survey))
        return {name: self._describe(name, known, activities) for name in self._loaded.names}, self._states(known)

    async def _count_unclaimed(self, survey: Survey) -> dict[str, Any]:
        """Count, as a dispatcher's activity, the queued jobs that need a stage which does not serve."""
        places = [f"{name}.{stage}" for name, family in self._loaded.families.items() for stage in stages_of(family)]
        counts: dict[str, Any] = defaultdict(dict)
        if missing := [place for place in places if place not in survey.serving]:
            for place, count in (await in_database_thread(self._jobs.count_waiting_for, missing)).items():
                family, stage = split_place(place, family="")
                counts[family][stage] = {"queued": count}
        return counts

    def _describe(self, family: str, known: Known, activities: list[dict[str, Any]]) -> dict[str, Any]:
        status = self._states(known)[family]
        if (fault := self._loaded.faults.get(family)) is not None:
            return {"status": status, "stages": [], "fault": fault}
        stages = [
            {
                "name": name,
                "replicas": known.survey.replicas.get(f"{family}.{name}", 0),
                **_counts(activities, family, name),
                **_describe_weights(known.weights.get(family, {}).get(name)),
            }
            for name in stages_of(self._loaded.families[family])
        ]
        return {"status": status, "stages": stages}

    async def _metrics(self) -> bytes:
        reading = in_database_thread(self._gauges.read)
        gauges, (graph, applications), counters = await asyncio.gather(reading, self._survey(), self._ask("figures"))
        disks = await in_database_thread(self._measure_disks)  # the store's threads may all wait for a bucket
        return page(
            gauges,
            args=self._args,
            applications=applications,
            graph=graph,
            counters=counters,
            head_silence=self._head.silent_seconds,
            disks=disks,
        )

    async def _ask(self, method: str) -> list[Any]:
        """Ask all dispatchers. Returns an empty list when one does not answer in time."""
        try:
            return await asyncio.wait_for(self._dispatcher.broadcast(method).results_async(), ANSWER_SECONDS)
        except (RayError, RayServeException, TimeoutError):
            return []


def _most_streams() -> int:
    """Return how many requests may stay open for long.

    Above RAYS_CALLS, Serve lets a replica run exactly `max_ongoing_requests` calls, its health checks included: a full one would be killed.
    """
    options = deployment_options()
    accepted: int = 0 if options is None else options.max_ongoing_requests
    return max(accepted, RAYS_CALLS) - SPARE_CALLS


def _describe_weights(weights: StageWeights | None) -> dict[str, str]:
    """The weights that a stage's replica reported last."""
    if weights is None:
        return {}
    return {"weights": weights.fingerprint[:DIGITS], **({} if weights.fault is None else {"fault": weights.fault})}


def _counts(activities: list[dict[str, Any]], family: str, stage: str) -> dict[str, int]:
    found = [activity.get(family, {}).get(stage, {}) for activity in activities]
    return {state: sum(counts.get(state, 0) for counts in found) for state in ("running", "queued")}
