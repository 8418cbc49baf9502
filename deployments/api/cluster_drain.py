"""Drain the cluster that this ingress runs in, and report the progress. A draining cluster finishes its jobs and starts no more."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import UnavailableError
from deployments.head.cluster import Cluster
from deployments.head.drain import DrainState
from deployments.service.dispatchers import DrainProgress

SET_FLAG_TIMEOUT_SECONDS = 10.0  # timeout for setting or clearing the drain flag
PROGRESS_TIMEOUT_SECONDS = 2.0  # timeout for asking the head and all dispatchers for their progress
NO_ANSWER_ERRORS = (RayError, RayServeException, TimeoutError)  # the errors of a call that the head or a dispatcher did not answer


class ClusterDrain:
    """Sets and reads the drain flag that `head/drain.py` stores on Ray's head."""

    def __init__(self, cluster: Cluster, dispatcher: DeploymentHandle) -> None:
        self._cluster = cluster
        self._dispatcher = dispatcher
        # Calls to the head run in this one thread, not in the event loop, because they block while the head is unreachable.
        self._thread = ThreadPoolExecutor(1, "drain")

    async def set_draining(self, is_draining: bool) -> None:
        """Set or clear the drain flag, which dispatchers read within seconds. Raises UnavailableError."""
        try:
            async with asyncio.timeout(SET_FLAG_TIMEOUT_SECONDS):
                await asyncio.wrap_future(self._thread.submit(self._cluster.set_draining, is_draining))
        except NO_ANSWER_ERRORS as error:
            problem = "Ray's head does not answer, and may or may not get the order"
            raise UnavailableError(f"{problem}; try again, or pause the queue instead") from error

    async def progress(self) -> DrainProgress:
        """Return whether the cluster is draining, and how many jobs its dispatchers still hold.

        The number of jobs is None until every dispatcher has seen the flag's current value. Whatever the head or
        the dispatchers do not answer in time is None too.
        """
        is_draining = None
        try:
            async with asyncio.timeout(PROGRESS_TIMEOUT_SECONDS):
                is_draining = await asyncio.wrap_future(self._thread.submit(self._cluster.is_draining))
                calls = self._dispatcher.broadcast("drain_state")  # calls this method on every dispatcher replica
                states: list[DrainState] = await calls.results_async()
        except NO_ANSWER_ERRORS:
            return DrainProgress(is_draining)
        if any(state.is_draining != is_draining for state in states):
            return DrainProgress(is_draining)
        return DrainProgress(is_draining, sum(state.jobs for state in states))
