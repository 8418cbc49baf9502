"""the name of one of the API's deployments -> a handle to it, made while the head is there

Finding a deployment and the first use of a handle both ask the head. Once it is connected, a handle works without it.
"""

import asyncio
import threading
import time
from concurrent.futures import Future

import ray
from ray import serve
from ray.exceptions import RayError
from ray.serve._private.usage import ServeUsageTag
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from deployments.config.defaults import API

LOOK_SECONDS = 2.0  # between two looks for a deployment that does not exist yet


def connected(handle: DeploymentHandle) -> DeploymentHandle:
    """Make the handle's router now, which its first call would do in the event loop. Waits for the head."""
    # Serve notes this at the head when a response is first passed on, even without usage statistics, and all routers wait meanwhile.
    ServeUsageTag.DEPLOYMENT_HANDLE_TO_OBJECT_REF_API_USED.record("1")
    return handle.options()


class Peer:
    """Finds a deployment of the API in a thread of its own, as soon as it exists."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._found: Future[DeploymentHandle] | None = None

    def connect(self) -> Future[DeploymentHandle]:
        """Begin to look for the deployment. Call it when the process starts: the head may be gone by its first message."""
        if self._found is None:
            self._found = Future()
            self._found.set_running_or_notify_cancel()  # so that a caller who gives up does not cancel it
            threading.Thread(target=self._find, args=[self._found], name=f"find-{self._name}", daemon=True).start()
        return self._found

    async def handle(self) -> DeploymentHandle:
        """Wait for the handle. The caller sets the limit. Raises RayServeException outside of a cluster."""
        found = self.connect()
        return found.result() if found.done() else await asyncio.wrap_future(found)

    def _find(self, found: Future[DeploymentHandle]) -> None:
        while ray.is_initialized():  # otherwise Serve would start a cluster
            try:
                found.set_result(connected(serve.get_deployment_handle(self._name, app_name=API)))
                return
            except (RayError, RayServeException, KeyError):  # KeyError: no such deployment
                time.sleep(LOOK_SECONDS)
        found.set_exception(RayServeException("this process is in no cluster"))
