"""Define the HTTP routes that report on the server: its graph, timelines, analytics, metrics and health.

The graph shows each model's stages with their replicas and queues. A timeline shows when each step of a job waited and ran.
"""

from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Annotated, Any

from fastapi import Query, Request
from fastapi.responses import JSONResponse, Response

from aiprod_components.errors import InvalidRequestError
from deployments.api.http.documents import ANALYTICS, JSON, openapi_responses, schema_ref
from deployments.api.http.routing import Authorized, Route, VideoId
from deployments.api.metrics_page import CONTENT_TYPE_LATEST
from deployments.config.settings import MAX_DAYS
from deployments.jobs.analytics import EPOCH
from deployments.service.auth import METRICS, READ
from deployments.service.reports.live_graph import Graph, TenantGraph
from deployments.service.reports.timelines import FindSteps
from deployments.service.videos import VideoService

PROMETHEUS = "text/plain"  # the media type of the metrics
DEFAULT_DAYS = 30  # the default period of the analytics


@dataclass(frozen=True)
class ClusterStatus:
    """Holds what the routes need from the ingress: functions that query the cluster, and three settings."""

    readiness: Callable[[], Awaitable[dict[str, Any]]]  # returns the body of GET /readyz
    graph: Callable[[], Awaitable[Graph]]  # returns the body of GET /v1/graph
    metrics: Callable[[], Awaitable[bytes]]  # returns the body of GET /metrics
    sent_steps: FindSteps  # takes job ids, and returns the steps of those jobs that the dispatchers have sent to stages
    allowed_origins: Sequence[str] = ()  # other sites whose pages may call the API (see `access.py`)
    public_url: str | None = None  # the URL at which clients reach the server (see `proxies.py`)
    cancelled_as: str = "cancelled"  # the status that responses show for a cancelled job


class ServerRoutes:
    """Handles the routes that report on the server, one method each."""

    def __init__(self, service: VideoService, cluster: ClusterStatus) -> None:
        self._service = service
        self._cluster = cluster

    def routes(self) -> list[Route]:
        # Describe each route's responses for the OpenAPI document.
        graph = openapi_responses({JSON: schema_ref("Graph")})
        timelines = openapi_responses({JSON: schema_ref("TimelineList")})
        timeline = openapi_responses({JSON: schema_ref("Timeline")}, 404)
        analytics = openapi_responses({JSON: schema_ref("Analytics")})
        metrics = openapi_responses({PROMETHEUS: {"type": "string"}})
        # The health routes take only the entry for status 200, without the errors that the other routes have in common.
        alive = openapi_responses({JSON: schema_ref("Liveness")})[200]
        ready = openapi_responses({JSON: schema_ref("Readiness")})[200]
        unready = {**ready, "description": "An application starts or has failed."}
        # A route's fourth argument is the scope that an API key needs. None opens the route to everyone.
        return [
            Route("GET", "/v1/graph", self.get_graph, READ, graph),
            Route("GET", "/v1/timelines", self.list_timelines, READ, timelines),
            Route("GET", "/v1/timelines/{video_id}", self.get_timeline, READ, timeline),
            Route("GET", "/v1/analytics", self.get_analytics, READ, analytics),
            Route("GET", "/metrics", self.get_metrics, METRICS, metrics),
            Route("GET", "/healthz", self.get_health, None, {200: alive}),
            Route("GET", "/readyz", self.get_readiness, None, {200: ready, 503: unready}),
        ]

    async def get_graph(self, caller: Authorized) -> Response:
        """Get each model's stages with their replicas, utilization, queues and waits, and its bottleneck."""
        graph: TenantGraph = {**await self._cluster.graph(), "held": await self._service.is_held(caller=caller)}
        return JSONResponse(graph)

    async def list_timelines(
        self,
        caller: Authorized,
        limit: Annotated[int, Query(ge=1, le=100, description="Of running jobs, and of ended ones.")] = 10,
    ) -> Response:
        """List the timelines of the latest jobs: your own, or with scope `operator` all tenants'."""
        found = await self._service.timelines.latest(limit, self._cluster.sent_steps, caller=caller)
        return JSONResponse(found)

    async def get_timeline(self, video_id: VideoId, caller: Authorized) -> Response:
        """Get when each step of a job waited and ran. Scope `operator` reads any tenant's."""
        found = await self._service.timelines.get(video_id, self._cluster.sent_steps, caller=caller)
        return JSONResponse(found)

    async def get_analytics(
        self,
        caller: Authorized,
        request: Request,
        days: Annotated[int, Query(ge=1, le=MAX_DAYS, description="Days to look back, the last one included.")] = DEFAULT_DAYS,
        since: Annotated[date | None, Query(description="The first day (UTC), in place of `days`.")] = None,
        until: Annotated[date | None, Query(description="The last day (UTC); today if absent.")] = None,
    ) -> Response:
        """Summarize the jobs that ended in a period: your own, or with scope `admin` those of all tenants."""
        length = _count_days(days if "days" in request.query_params else None, since, until)
        found = await self._service.analytics(length, until, caller=caller)
        return JSONResponse(ANALYTICS.dump_python(found, mode="json"))

    async def get_metrics(self) -> Response:
        """Get metrics in Prometheus format. Where API keys are required, needs scope `metrics`."""
        return Response(await self._cluster.metrics(), media_type=CONTENT_TYPE_LATEST)

    async def get_health(self) -> Response:
        """Check liveness: answers 200 while the process runs. `/health` is the same."""
        return JSONResponse({"status": "alive"})

    async def get_readiness(self) -> Response:
        """Check readiness: 200 when every application runs or is scaled to zero, also while it replaces one of several replicas.

        `unplaced` names stages that no node can host, and why.
        `warning` is there while the cluster is drained, and while Ray's head does not answer: then this is its last answer.
        """
        health = await self._cluster.readiness()
        return JSONResponse(health, 200 if health["status"] == "ready" else 503)


def _count_days(days: int | None, since: date | None, until: date | None) -> int:
    """Return the length of a period. Raises InvalidRequestError."""
    until = until or datetime.now(UTC).date()
    if until < EPOCH:
        raise InvalidRequestError(f"until must be {EPOCH} or later, got {until}", field="until")
    if since is None:
        return days or DEFAULT_DAYS
    if days is not None:
        message = f"days ({days}) and since ({since}) both set the first day; leave one out"
        raise InvalidRequestError(message, field="days")
    length = (until - since).days + 1
    if not 1 <= length <= MAX_DAYS:
        message = f"since must be one of the {MAX_DAYS} days up to {until}, got {since}"
        raise InvalidRequestError(message, field="since")
    return length


def health_of(applications: dict[str, str], *, degraded: Container[str] = ()) -> dict[str, Any]:
    """Return the body of `/readyz`, from Ray Serve's status of each application. Those that are `degraded` serve with fewer replicas."""
    is_ready = all(status == "RUNNING" or name in degraded for name, status in applications.items())
    return {"status": "ready" if is_ready else "starting", "applications": applications}
