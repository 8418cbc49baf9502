"""Make Serve replace a replica that it has shut down but never killed.

Serve's controller asks a replica to shut down, and kills its process afterwards. If the controller dies in between,
the next controller believes that the replica still runs, and may stop a working replica instead. The shut-down replica
rejects every call, but passes Serve's own health checks. So the class below adds a health check that fails after a shutdown.
"""

from collections.abc import Awaitable

from deployments.head.listeners import close_replica_port


class UnhealthyAfterShutdown:
    """Makes a deployment fail its health check once Serve has shut it down. Use it as a base class."""

    _is_stopped = False

    async def check_health(self) -> None:
        # Unrelated to the shutdown: close the unused gRPC port that Serve opens on all network interfaces (`listeners.py`).
        # Serve opens the port after the constructor, and calls this check before the replica counts as started.
        # So this is the first chance to close the port.
        close_replica_port()
        if self._is_stopped:
            raise RuntimeError("this replica has shut down at the request of a controller that was lost; a new one must replace it")

    def __del__(self) -> Awaitable[None] | None:
        """Record the shutdown.

        `__del__` is Serve's shutdown hook: Serve calls it explicitly after the replica's last call, and the object lives on.
        A subclass may return an awaitable, which Serve awaits.
        """
        self._is_stopped = True
