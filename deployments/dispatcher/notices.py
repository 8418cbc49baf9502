"""the end of a job -> all ingresses, whose clients may wait for it"""

import asyncio

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from deployments.config.defaults import INGRESS
from deployments.head.peer import Peer
from deployments.telemetry.logs import logger

log = logger(__name__)

ANSWER_SECONDS = 10.0


class EndNotices:
    """Tells the ingresses that a job has ended. One that does not hear it looks into the database by itself, a moment later."""

    def __init__(self) -> None:
        self._ingress = Peer(INGRESS)
        self._sending: set[asyncio.Task[None]] = set()

    def send(self) -> None:
        task = asyncio.create_task(self._deliver())
        self._sending.add(task)  # the event loop holds tasks only weakly
        task.add_done_callback(self._sending.discard)

    async def _deliver(self) -> None:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                await (await self._ingress.handle()).broadcast("look_at_jobs").results_async()
        except (RayError, RayServeException, TimeoutError) as error:
            log.info("the ingresses were not told of a job's end: %s", type(error).__name__)
