"""Count and time the HTTP and gRPC requests that this process answers."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from prometheus_client.metrics_core import Metric as MetricFamily
from starlette.datastructures import QueryParams
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from aiprod_components import errors
from deployments.service.problems import Problem
from deployments.telemetry.metric_table import API_REFUSALS, API_REQUESTS, API_SECONDS, INGRESS, INGRESS_METRICS
from deployments.telemetry.registry import Registry

CLIENT_LEFT = 499  # nginx's status for a client that disconnected before the response
OTHER_OPERATION = "other"  # the `operation` label of a request that matches no route; its path must not become a label
# The errors by which a limit refuses a request.
LIMIT_ERRORS = (errors.RateLimitedError, errors.OverloadedError, errors.QueueFullError, errors.QuotaError, errors.StorageFullError)

_registry = Registry(INGRESS_METRICS, label=INGRESS)
# Create the series of refusals with the value 0, so that Prometheus sees the first refusal as an increase.
_registry.create_series((API_REFUSALS, {"reason": limit.code}) for limit in LIMIT_ERRORS)
# Do the same for the series of requests that a proxy refuses with status 429 (see `count_overload`).
_registry.create_series(
    (API_REQUESTS, {"protocol": protocol, "operation": OTHER_OPERATION, "status": "429"}) for protocol in ("http", "grpc")
)


@dataclass
class CountedRequest:
    """Tracks a request while it is answered. Its status is an HTTP status, also over gRPC."""

    operation: str
    status: int = CLIENT_LEFT  # `answer` replaces this value, so it remains only if no response is sent
    answered_at: float | None = None  # when the response began, on the monotonic clock

    def answer(self, status: int) -> None:
        """Record that a response is sent. A gRPC stream calls this for each message, and at its end.

        Latency is measured up to the first call. The status of the last call counts.
        """
        self.status = status
        if self.answered_at is None:
            self.answered_at = time.monotonic()


@contextmanager
def measure_request(protocol: str, operation: str) -> Iterator[CountedRequest]:
    """Time the request that the `with` block handles, and count it when the block ends."""
    request = CountedRequest(operation)
    began_at = time.monotonic()
    try:
        yield request
    finally:
        labels = {"protocol": protocol, "operation": request.operation}
        _registry.add(API_REQUESTS, 1, status=str(request.status), **labels)
        _registry.observe(API_SECONDS, (request.answered_at or time.monotonic()) - began_at, **labels)


def count_streamed(operation: str, status: int) -> None:
    """Count one request of a gRPC stream. It is not timed, since it may wait for a limit."""
    _registry.add(API_REQUESTS, protocol="grpc", operation=operation, status=str(status))


def count_refusal(problem: Problem) -> None:
    """Count a problem if a limit has caused it."""
    if problem.status in (429, 507):
        _registry.add(API_REFUSALS, reason=problem.code)


def count_overload(protocol: str, refusals: int) -> None:
    """Count requests that a proxy has refused before any ingress saw them."""
    _registry.add(API_REQUESTS, refusals, protocol=protocol, operation=OTHER_OPERATION, status="429")
    _registry.add(API_REFUSALS, refusals, reason=errors.OverloadedError.code)


def collect_requests() -> list[MetricFamily]:
    """Return the series of this process."""
    return _registry.collect(f"{socket.gethostname()}-{os.getpid()}")


class CountedRequests:
    """Counts HTTP requests (ASGI middleware)."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        with measure_request("http", OTHER_OPERATION) as request:

            async def watch(message: Message) -> None:
                if message["type"] == "http.response.start":
                    request.answer(message["status"])
                await send(message)

            try:
                await self._app(scope, receive, watch)
            finally:
                request.operation = _operation_of(scope)  # the router has set the route by now


def _operation_of(scope: Scope) -> str:
    name = getattr(scope.get("route"), "name", OTHER_OPERATION)
    is_long_poll = name == "get_video" and "wait" in QueryParams(scope["query_string"])
    return "wait_for_video" if is_long_poll else name
