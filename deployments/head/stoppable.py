"""Make Serve replace a replica that it has shut down but never killed.

Serve's controller asks a replica to shut down, and kills its process afterwards. If the controller dies in between,
its successor believes that the replica still runs, and may stop a working replica instead. The shut-down replica
then rejects every call, but passes Serve's own health checks.
"""

from collections.abc import Awaitable

from deployments.head.listeners import close_replica_port


class UnhealthyAfterShutdown:
    """Makes a deployment fail its health check once Serve has shut it down. Use it as a base class."""

    _is_stopped = False

    async def check_health(self) -> None:
        # Serve opens the replica's gRPC port after the constructor, and calls this before the replica counts as started.
        # So this is the first chance to close that port.
        close_replica_port()
        if self._is_stopped:
            raise RuntimeError("this replica has shut down at the request of a controller that was lost; a new one must replace it")

    def __del__(self) -> Awaitable[None] | None:
        """Note the shutdown. Serve calls this when the replica's last call has ended, and awaits what a subclass returns."""
        self._is_stopped = True
