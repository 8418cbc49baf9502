"""Move keep-alive connections off a Kubernetes pod that is about to end, without cutting a call.

A Kubernetes Service routes only new connections, so existing connections stay on the old pod. Serve would then kill its
proxy while they are still open. To prevent that, this module tells clients to reconnect: with `Connection: close` in
HTTP, and with a GOAWAY frame in gRPC.

Two marker files say when to do so. `k8s/drain.sh` creates them when a pod is drained, and the supervisor of upgrades
(`aiprod/kubernetes/supervisor/`) creates them when the Service has moved to a new cluster.
"""

import asyncio
import os
from pathlib import Path

import grpc
from starlette.types import ASGIApp, Message, Receive, Scope, Send

POD_ENDING_FILE = Path("/tmp/aiprod-ending")  # exists once the pod is about to end; it may still get new connections
POD_UNLISTED_FILE = Path("/tmp/aiprod-unlisted")  # exists once the Service sends the pod no new connections
POLL_SECONDS = 1.0  # how often to look for POD_UNLISTED_FILE
GRPC_GRACE_SECONDS = 24 * 3600.0  # grace period for open gRPC calls; in practice, the pod ends first

_watchers: set[asyncio.Task[None]] = set()  # references to the polling tasks, which could otherwise be garbage-collected


def is_in_pod() -> bool:
    return "KUBERNETES_SERVICE_HOST" in os.environ


def is_behind_haproxy() -> bool:
    """Return whether HAProxy replaces Serve's proxy. In that case, each ingress replica runs its own HTTP and gRPC server."""
    return os.environ.get("RAY_SERVE_ENABLE_HA_PROXY") == "1"


class CloseWhenEnding:
    """Closes each HTTP connection after its response, once the pod is ending (ASGI middleware)."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_closing(message: Message) -> None:
            if message["type"] == "http.response.start" and POD_ENDING_FILE.exists():
                message = {**message, "headers": [*message.get("headers", ()), (b"connection", b"close")]}
            await send(message)

        await self._app(scope, receive, send_closing)


def stop_grpc_when_unlisted(servicer: object, server: grpc.aio.Server) -> None:
    """Stop a proxy's gRPC server gracefully once POD_UNLISTED_FILE exists: open calls finish, and new calls are refused.

    Serve calls this function at the proxy's start, because the config lists it in `grpc_servicer_functions`.
    """
    if is_in_pod() and not is_behind_haproxy():
        watcher = asyncio.get_running_loop().create_task(_stop_when_unlisted(server))
        _watchers.add(watcher)
        watcher.add_done_callback(_watchers.discard)


async def _stop_when_unlisted(server: grpc.aio.Server) -> None:
    while not POD_UNLISTED_FILE.exists():
        await asyncio.sleep(POLL_SECONDS)
    await server.stop(GRPC_GRACE_SECONDS)
