"""End a request quietly when its client has disconnected."""

from contextlib import suppress

from ray.exceptions import TaskCancelledError
from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send


class QuietDisconnects:
    """Keeps a disconnect from being logged and traced as an error (ASGI middleware)."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def receive_until_gone() -> Message:
            try:
                return await receive()
            except TaskCancelledError:  # Serve has cancelled its read from the proxy with the request
                return {"type": "http.disconnect"}

        with suppress(ClientDisconnect):
            await self._app(scope, receive_until_gone, send)
