"""Define the thin classes that Serve deploys for stages. Each class forwards its methods to an object of `replica.py`.

The classes exist because `replica.py` loads torch, which is slow. Serve imports this module to build the application,
and no replica starts until that build has ended. So `replica.py` is imported only later, in the replica's own process.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from deployments.config.settings import FamilyArgs, SharedArgs
from deployments.fast_imports import without_gc
from deployments.head.stoppable import UnhealthyAfterShutdown
from deployments.messages.envelope import Envelope
from deployments.messages.orders import CachedStep, Order

if TYPE_CHECKING:
    from deployments.replica import replica


class _Deployed[R: "replica.Replica"](UnhealthyAfterShutdown):
    """Declares the methods that Serve and the dispatcher call on a replica. `replica.Replica` implements and documents them."""

    _replica: R

    async def run(self, order: Order, /, **inputs: Envelope | CachedStep) -> Envelope:
        """Run one step. `inputs` are the results of earlier steps, by step name."""
        # Here a call's result, such as latents, enters the object store: Ray puts the returned envelope there.
        # The dispatcher gets only a reference to the envelope, and passes that reference to the next stage.
        return await self._replica.run(order, **inputs)

    async def fingerprint(self, family: str | None = None) -> str:
        return await self._replica.fingerprint(family)

    async def steps(self) -> int:
        """Return how many sampler steps, or other parts of calls, the replica has computed since its start."""
        return await self._replica.steps()

    async def record_routing_stats(self) -> dict[str, Any]:
        return await self._replica.record_routing_stats()

    async def reconfigure(self, user_config: Mapping[str, Any]) -> None:
        await self._replica.reconfigure(user_config)

    async def check_health(self) -> None:
        await super().check_health()
        await self._replica.check_health()

    def __del__(self) -> None:
        """Stop the replica, unless it failed to start. Serve calls this."""
        super().__del__()
        if hasattr(self, "_replica"):
            self._replica.__del__()


class DeployedStage(_Deployed["replica.StageReplica"]):
    """The deployment class for one stage of one family."""

    def __init__(self, family: FamilyArgs, stage: str) -> None:
        with without_gc():  # the import is faster while the garbage collector is paused
            from deployments.replica.replica import StageReplica

        self._replica = StageReplica(family, stage)


class DeployedSharedProcess(_Deployed["replica.SharedReplica"]):
    """The deployment class for a process that runs several stages."""

    def __init__(self, args: SharedArgs) -> None:
        with without_gc():
            from deployments.replica.replica import SharedReplica

        self._replica = SharedReplica(args)

    async def swaps(self) -> int:
        """Return how often the GPU has changed from one model's weights to another's."""
        return await self._replica.swaps()
