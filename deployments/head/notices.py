"""ids of jobs -> one call at a time to another deployment of the API, for all that came meanwhile"""

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from deployments.telemetry.logs import logger

log = logger(__name__)

ANSWER_SECONDS = 2.0
PAUSE_SECONDS = 0.05  # after a call: in a busy server, many jobs share the next one


class Notices:
    """Tells of jobs without waiting. A receiver that does not hear it looks into the database by itself, a moment later."""

    def __init__(self, call: Callable[[list[str]], Awaitable[object]], *, about: str) -> None:
        self._call, self._about = call, about
        self._untold: list[str] = []
        self._sending: asyncio.Task[None] | None = None

    def send(self, job_id: str = "") -> None:
        self._untold.append(job_id)
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._deliver(), context=Context())  # it outlives the request that starts it

    async def _deliver(self) -> None:
        while self._untold:
            ids, self._untold = self._untold, []
            try:
                async with asyncio.timeout(ANSWER_SECONDS):
                    await self._call(ids)
            except (RayError, RayServeException, TimeoutError) as error:
                log.info("a notice of %s was lost: %s", self._about, type(error).__name__)
            await asyncio.sleep(PAUSE_SECONDS)
