"""The routes that report on the server: its graph, analytics, metrics and health."""

from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass
from typing import Annotated, Any

from fastapi import Query
from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import ANALYTICS, JSON, answers, ref
from deployments.api.http.routing import Authorized, Route
from deployments.api.metrics_page import CONTENT_TYPE_LATEST
from deployments.config.settings import MOST_DAYS
from deployments.service.auth import METRICS, READ
from deployments.service.videos import VideoService

PROMETHEUS = "text/plain"


@dataclass(frozen=True)
class ClusterStatus:
    """Questions of the routes to the cluster: the answer of `/readyz`, the stages with their queues, the metrics.

    `keys` and `allowed_origins` say who is answered (`access.py`), and `public_url` where (`proxies.py`).
    """

    readiness: Callable[[], Awaitable[dict[str, Any]]]
    graph: Callable[[], Awaitable[dict[str, Any]]]
    metrics: Callable[[], Awaitable[bytes]]
    keys: bool
    allowed_origins: Sequence[str] = ()
    public_url: str | None = None
    cancelled_as: str = "cancelled"  # as in `ApiArgs`


class ServerRoutes:
    """One method for each route."""

    def __init__(self, service: VideoService, cluster: ClusterStatus) -> None:
        self._service = service
        self._cluster = cluster

    def routes(self) -> list[Route]:
        graph = answers({JSON: {"type": "object"}})
        analytics = answers({JSON: ref("Analytics")})
        metrics = answers({PROMETHEUS: {"type": "string"}})
        alive = answers({JSON: ref("Liveness")})[200]
        ready = answers({JSON: ref("Readiness")})[200]
        unready = {**ready, "description": "An application starts or has failed."}
        return [
            Route("GET", "/v1/graph", self.get_graph, READ, graph),
            Route("GET", "/v1/analytics", self.get_analytics, READ, analytics),
            Route("GET", "/metrics", self.get_metrics, METRICS, metrics),
            Route("GET", "/healthz", self.get_health, None, {200: alive}),
            Route("GET", "/readyz", self.get_readiness, None, {200: ready, 503: unready}),
        ]

    async def get_graph(self) -> Response:
        """Get each model's stages with their replicas and queues, and the number of live jobs."""
        return JSONResponse({"families": await self._cluster.graph(), "jobs": await self._service.counts()})

    async def get_analytics(
        self,
        caller: Authorized,
        days: Annotated[int, Query(ge=1, le=MOST_DAYS, description="Days to look back, today included (UTC).")] = 30,
    ) -> Response:
        """Summarize the jobs that ended in a period: your own, or with scope `admin` those of all tenants."""
        found = await self._service.analytics(days, caller=caller)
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


def health_of(applications: dict[str, str], *, weakened: Container[str] = ()) -> dict[str, Any]:
    """The answer of `/readyz`, from Ray Serve's status of each application. Those that are `weakened` serve with fewer replicas."""
    is_ready = all(status == "RUNNING" or name in weakened for name, status in applications.items())
    return {"status": "ready" if is_ready else "starting", "applications": applications}
