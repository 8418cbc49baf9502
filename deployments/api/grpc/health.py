"""Implement gRPC's standard health service, for probes and load balancers. It reports the same as `/readyz`."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from grpc_health.v1 import health_pb2
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_components.errors import NotFoundError, RateLimitedError, shown

HEALTH_RPCS = health_pb2.DESCRIPTOR.services_by_name["Health"].methods
POLL_SECONDS = 1.0  # interval at which a Watch call checks the readiness
# A Watch call ends after this many polls, since an endless one would keep its replica from draining. Clients may call again.
POLLS_PER_WATCH = 60
MAX_WATCHES = 32  # max concurrent Watch calls; they need no API key, and could otherwise use up the ingress's capacity for requests


class HealthService:
    """Implements the health RPCs, Check and Watch.

    A client asks about the service `name`, or about the empty name, which means the whole server.
    `health` is a function that returns the server's health, whose "status" is "ready" if the server is serving.
    """

    def __init__(self, name: str, health: Callable[[], Awaitable[dict[str, Any]]]) -> None:
        self._name = name
        self._health = health
        self._watches = 0

    async def check(self, request: HealthCheckRequest, context: RayServegRPCContext) -> HealthCheckResponse:
        answer = await self._answer(request.service)
        if answer.status == HealthCheckResponse.SERVICE_UNKNOWN:
            message = f"service {shown(request.service)} is unknown; name {self._name}, or none"
            raise NotFoundError(message, field="service")
        return answer

    async def watch(self, request: HealthCheckRequest, context: RayServegRPCContext) -> AsyncGenerator[HealthCheckResponse]:
        if self._watches >= MAX_WATCHES:
            raise RateLimitedError(f"{MAX_WATCHES} clients watch the health already; call Check")
        self._watches += 1
        try:
            last = None
            for _ in range(POLLS_PER_WATCH):
                answer = await self._answer(request.service)
                if answer != last:
                    yield answer
                last = answer
                await asyncio.sleep(POLL_SECONDS)
        finally:
            self._watches -= 1

    async def _answer(self, service: str) -> HealthCheckResponse:
        if service not in ("", self._name):
            return HealthCheckResponse(status=HealthCheckResponse.SERVICE_UNKNOWN)
        if (await self._health())["status"] == "ready":
            return HealthCheckResponse(status=HealthCheckResponse.SERVING)
        return HealthCheckResponse(status=HealthCheckResponse.NOT_SERVING)
