"""Get a handle to one of the API's deployments early, so that it keeps working while Ray's head is down.

Looking up a deployment and the first use of a handle both query the head. Afterwards the handle is "connected", and
works without the head.
"""

import asyncio
import copy
import threading
import time
from concurrent.futures import Future

import ray
from ray import serve
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from deployments import ray_internals
from deployments.config.defaults import API

POLL_SECONDS = 2.0  # interval between lookups of a deployment that does not exist yet


def connect_handle(handle: DeploymentHandle) -> DeploymentHandle:
    """Return the handle with its router created. This blocks on the head; otherwise the first call would block the event loop."""
    # Serve records this usage tag when a response is first passed to another call. Recording asks the head, so do it now.
    ray_internals.passed_response_tag.load().record("1")
    return handle.options()


class PeerDeployment:
    """Looks up a deployment of the API in its own thread, until the deployment exists.

    Create it at startup, while the head is up.
    """

    def __init__(self, name: str) -> None:
        self._found = Future[DeploymentHandle]()
        self._found.set_running_or_notify_cancel()  # so that a caller who gives up does not cancel it
        threading.Thread(target=self._find, args=[name], name=f"find-{name}", daemon=True).start()

    async def handle(self) -> DeploymentHandle:
        """Wait for the handle; the caller must apply a timeout. Raises RayServeException outside of a cluster."""
        return self._found.result() if self._found.done() else await asyncio.wrap_future(self._found)

    def _find(self, name: str) -> None:
        while ray.is_initialized():  # otherwise Serve would start a cluster
            try:
                # Serve gives one handle to the whole process, and its proxy breaks if that one was connected here first.
                own = copy.copy(serve.get_deployment_handle(name, app_name=API))
                self._found.set_result(connect_handle(own))
                return
            except (RayError, RayServeException, KeyError):  # KeyError: no such deployment
                time.sleep(POLL_SECONDS)
        self._found.set_exception(RayServeException("this process is in no cluster"))
