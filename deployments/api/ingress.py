"""Define the ingress: the Serve deployment that answers HTTP, gRPC and Serve handles, including requests for health and metrics."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from fastapi import FastAPI
from prometheus_client.metrics_core import Metric
from ray import serve
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_client.settings import VideoSettings
from aiprod_client.video import GeneratedFrames, GeneratedVideo
from deployments.api.cluster_drain import ClusterDrain
from deployments.api.cluster_report import ClusterReport, HeadReport
from deployments.api.front_calls import FrontCalls
from deployments.api.grpc.serve_methods import add_grpc_methods
from deployments.api.grpc.servicer import GrpcService
from deployments.api.handle_calls import HandleCalls
from deployments.api.http.app import make_app
from deployments.api.http.server_routes import ClusterStatus, health_of
from deployments.api.local_clients import check_exposure
from deployments.api.request_metrics import collect_requests
from deployments.config.defaults import INGRESS
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs
from deployments.head.cluster import RAY, Cluster
from deployments.head.notices import JobNotifier
from deployments.head.own_replica import deployment_options
from deployments.head.stoppable import UnhealthyAfterShutdown
from deployments.service.dispatchers import Dispatchers
from deployments.service.file_ranges import FileRange
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.videos import VideoService
from deployments.start_retries import call_with_retries
from deployments.storage.stores import check_shared_storage, open_storage
from deployments.telemetry.logs import logger
from deployments.telemetry.setup import start_telemetry

log = logger(__name__)

CANCEL_SECONDS = 35.0  # how long a cancellation waits for the job's replica to finish its current step
# By default, Ray runs at most RAY_MAX_CONCURRENCY calls at once in a replica. A stream is a request that stays open for
# long, so streams could occupy all of these calls. NON_STREAM_CALLS calls are reserved for health checks and short requests.
RAY_MAX_CONCURRENCY = 1000
NON_STREAM_CALLS = 100


@serve.ingress()
@add_grpc_methods
class Ingress(UnhealthyAfterShutdown):
    """Validates requests and stores jobs. Computes nothing: this process does not load torch."""

    def __init__(self, args: ApiArgs, dispatcher: DeploymentHandle, cluster: Cluster = RAY) -> None:
        start_telemetry()
        check_shared_storage(args, machines=cluster.count_machines())
        self._loaded = call_with_retries(load_families, args)
        self._reader = RequestReader(
            self._loaded.families,
            load_errors=self._loaded.load_errors,
            default=self._loaded.default,
            aliases=args.aliases,
        ).prepare()  # builds all request schemas now, so that no request waits for that
        self._dispatcher = cluster.connect_handle(dispatcher)
        # Tells a dispatcher, in the background, that there are new jobs to claim. The dispatcher does not need their ids.
        self._wake_notices = JobNotifier(lambda ids: self._dispatcher.wake.remote(), about="new jobs")
        storage = call_with_retries(open_storage, args)
        self._args = args
        # Collects the cluster's health, graph and metrics.
        self._report = ClusterReport(
            args,
            self._loaded,
            storage,
            cluster=cluster,
            dispatchers=self._dispatcher,
            ingresses=cluster.peer(INGRESS),
        )
        self._head = self._report.head  # caches what Ray's head node last said about the cluster
        # The service's three ways to reach the dispatchers: wake them, cancel a job, and drain the cluster.
        dispatchers = Dispatchers(self._wake, self._cancel, ClusterDrain(cluster, self._dispatcher))
        self._service = VideoService(args, self._reader, storage, dispatchers, max_streams=_max_streams())
        needs_keys = self._service.authenticator.keys_required
        check_exposure(needs_keys=needs_keys)  # refuses to serve without API keys behind HAProxy
        # Answers the calls from the front, which is our code in Serve's proxy.
        self._front_calls = FrontCalls(storage, needs_keys=needs_keys)
        self._handle_calls = HandleCalls(self._service)
        self.grpc_service = GrpcService(self._service, health=self._health, local_only=not needs_keys, public_url=args.public_url)

    def __serve_build_asgi_app__(self) -> FastAPI:
        cluster = ClusterStatus(
            self._readiness,
            self._report.graph,
            self._report.metrics,
            self._report.sent_steps,
            allowed_origins=self._args.allowed_origins,
            public_url=self._args.public_url,
            cancelled_as=self._args.cancelled_as,
        )
        return make_app(self._service, self._reader, cluster)

    async def check_health(self) -> None:
        """Refresh the cached report of Ray's head at each of Serve's health checks, until the report says "ready".

        Otherwise, if the head were lost before any client asked, the cache would say "starting" for a working cluster.
        """
        await super().check_health()
        if self._health_of(self._head.value)["status"] != "ready":
            self._head.refresh()

    async def generate(
        self, prompt: str, settings: VideoSettings = VideoSettings(), *, api_key: str | None = None, idempotency_key: str | None = None
    ) -> GeneratedVideo:
        """Make a video for a user's program that has a Serve handle."""
        return await self._handle_calls.generate(prompt, settings, api_key=api_key, idempotency_key=idempotency_key)

    async def generate_frames(
        self, prompt: str, settings: VideoSettings = VideoSettings(), *, api_key: str | None = None, idempotency_key: str | None = None
    ) -> GeneratedFrames:
        """Make a video for such a program, and return its exact frames."""
        return await self._handle_calls.generate_frames(prompt, settings, api_key=api_key, idempotency_key=idempotency_key)

    async def look_at_jobs(self, ids: Sequence[str] = ()) -> None:
        """Check these jobs, if clients wait for them: a dispatcher has ended them."""
        self._service.look_at_jobs(ids)

    async def figures(self) -> list[Metric]:
        """Return this replica's request metrics, for the ingress that Prometheus scrapes."""
        return collect_requests()

    async def find_tenants(self, keys: Sequence[str]) -> Sequence[str | None]:
        return await self._front_calls.find_tenants(keys)

    async def read_file(self, part: FileRange) -> bytes:
        return await self._front_calls.read_file(part)

    async def count_overload(self, refusals: Mapping[str, int]) -> None:
        await self._front_calls.count_overload(refusals)

    async def _wake(self) -> None:
        """Tell a dispatcher about a new job, without waiting: it also polls the database."""
        self._wake_notices.send()

    async def _cancel(self, job_id: str) -> None:
        try:
            await asyncio.wait_for(self._dispatcher.broadcast("cancel", job_id).results_async(), CANCEL_SECONDS)
        except (RayError, RayServeException, TimeoutError) as error:
            # The job's row is cancelled already; the dispatcher sees it at its next heartbeat.
            log.warning("telling the dispatcher to cancel %s failed: %s", job_id, type(error).__name__)

    def _health_of(self, known: HeadReport) -> dict[str, Any]:
        return health_of(self._report.states(known), degraded=known.survey.degraded)

    async def _health(self) -> dict[str, Any]:
        return self._health_of(await self._head.get()) | await self._report.check_files()

    async def _readiness(self) -> dict[str, Any]:
        known = await self._head.get()
        silent = self._head.silent_seconds
        warnings = {  # it is ready all the same: jobs are accepted
            f"Ray's head does not answer; this is the state of {silent:.0f} s ago": silent > 0,
            "this cluster is drained, and leaves all jobs to another; `aiprod drain --undo` reverses that": known.is_draining,
        }
        warning = "; ".join(text for text, holds in warnings.items() if holds)
        health = self._health_of(known) | await self._report.check_files()
        return {**health, "unplaced": dict(known.survey.unplaced), **({"warning": warning} if warning else {})}


def _max_streams() -> int:
    """Return how many requests may stay open for long.

    Above RAY_MAX_CONCURRENCY, Serve lets a replica run exactly `max_ongoing_requests` calls, its health checks included.
    So a replica that streams have filled would miss its health check, and be killed.
    """
    options = deployment_options()
    accepted: int = 0 if options is None else options.max_ongoing_requests
    return max(accepted, RAY_MAX_CONCURRENCY) - NON_STREAM_CALLS
