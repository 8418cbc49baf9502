"""Notify another deployment of the API that jobs have changed, so that it need not wait for its next poll.

An ingress tells a dispatcher about new jobs, and a dispatcher tells the ingresses about ended jobs.
Job ids that arrive during one call are sent together in the next call.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from deployments.telemetry.logs import logger

log = logger(__name__)

CALL_TIMEOUT_SECONDS = 2.0  # timeout for one call to the receiver
PAUSE_SECONDS = 0.05  # pause after a call, so that a busy server batches many jobs into the next one


class JobNotifier:
    """Sends job ids in the background. If a notice is lost, the receiver finds the change in its next poll of the database.

    `call` delivers a list of ids to the receiver. `about` names the kind of change in the log, such as "ended jobs".
    """

    def __init__(self, call: Callable[[list[str]], Awaitable[object]], *, about: str) -> None:
        self._call = call
        self._about = about
        self._unsent_ids: list[str] = []  # job ids that are not sent yet
        self._sending: asyncio.Task[None] | None = None

    def send(self, job_id: str = "") -> None:
        """Queue a job's id for sending. Without an id, the receiver is only notified."""
        self._unsent_ids.append(job_id)
        if self._sending is None or self._sending.done():
            # The task outlives the request that starts it, so it must not inherit that request's context variables.
            self._sending = asyncio.create_task(self._deliver(), context=Context())

    async def _deliver(self) -> None:
        while self._unsent_ids:
            ids = self._unsent_ids
            self._unsent_ids = []
            try:
                async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
                    await self._call(ids)
            except (RayError, RayServeException, TimeoutError) as error:
                log.info("a notice of %s was lost: %s", self._about, type(error).__name__)
            await asyncio.sleep(PAUSE_SECONDS)
