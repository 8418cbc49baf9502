"""Drain the ingress's own cluster, and find out how far that has come."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import UnavailableError
from deployments.head.cluster import Cluster
from deployments.head.drain import DrainState
from deployments.service.dispatchers import DrainProgress

ORDER_SECONDS = 10.0
ANSWER_SECONDS = 2.0
NO_ANSWER = (RayError, RayServeException, TimeoutError)


class ClusterDrain:
    """Writes and reads the note of `head/drain.py`."""

    def __init__(self, cluster: Cluster, dispatcher: DeploymentHandle) -> None:
        self._cluster = cluster
        self._dispatcher = dispatcher
        self._thread = ThreadPoolExecutor(1, "drain")  # a call waits as long as the head is lost

    async def order(self, is_draining: bool) -> None:
        """Store the order, which dispatchers read within seconds. Raises UnavailableError."""
        try:
            async with asyncio.timeout(ORDER_SECONDS):
                await asyncio.wrap_future(self._thread.submit(self._cluster.set_draining, is_draining))
        except NO_ANSWER as error:
            fault = "Ray's head does not answer, and may or may not get the order"
            raise UnavailableError(f"{fault}; try again, or pause the queue instead") from error

    async def progress(self) -> DrainProgress:
        """Count the cluster's jobs, once every dispatcher follows the order."""
        is_draining = None
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                is_draining = await asyncio.wrap_future(self._thread.submit(self._cluster.is_draining))
                asked = self._dispatcher.broadcast("drain_state")
                states: list[DrainState] = await asked.results_async()
        except NO_ANSWER:
            return DrainProgress(is_draining)
        if any(state.is_draining != is_draining for state in states):
            return DrainProgress(is_draining)
        return DrainProgress(is_draining, sum(state.jobs for state in states))
