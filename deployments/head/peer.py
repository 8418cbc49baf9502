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
    """Return a connected handle, by creating its router now.

    This function blocks until the head answers. Without it, the handle's first call would wait for the head, and block
    the event loop.
    """
    # Serve's usage statistics note the first time that a response is passed to another call. Writing that note
    # queries the head, so write it now. "1" is the value that marks a feature as used.
    ray_internals.passed_response_tag.load().record("1")
    return handle.options()  # creates the router as a side effect


class PeerDeployment:
    """Looks up a deployment of the application `api` in a background thread, and retries until the deployment exists.

    Create this object at startup, while the head is up.
    """

    def __init__(self, name: str) -> None:
        self._found = Future[DeploymentHandle]()
        # A running future cannot be cancelled. So a caller that stops waiting does not cancel it for other callers.
        self._found.set_running_or_notify_cancel()
        threading.Thread(target=self._find, args=[name], name=f"find-{name}", daemon=True).start()

    async def handle(self) -> DeploymentHandle:
        """Wait for the handle; the caller must apply a timeout. Raises RayServeException outside of a cluster."""
        return self._found.result() if self._found.done() else await asyncio.wrap_future(self._found)

    def _find(self, name: str) -> None:
        while ray.is_initialized():  # without a running Ray, the lookup would start a new cluster
            try:
                # Serve caches one handle per deployment for the whole process. Serve's proxy breaks if it finds that
                # handle already connected, so connect a copy.
                own_handle = copy.copy(serve.get_deployment_handle(name, app_name=API))
                self._found.set_result(connect_handle(own_handle))
                return
            except RayError, RayServeException, KeyError:  # KeyError: no such deployment
                time.sleep(POLL_SECONDS)
        self._found.set_exception(RayServeException("this process is in no cluster"))
