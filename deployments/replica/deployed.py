"""Define the classes that Serve deploys for stages. Each forwards its calls to a replica (`replica.py`).

Serve's builder imports these classes, and no replica starts before it has ended.
So a replica's code, which needs torch, is imported only in the replica's own process.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from deployments.config.settings import FamilyArgs, SharedArgs
from deployments.fast_imports import without_gc
from deployments.head.stoppable import Stoppable
from deployments.messages.envelope import Sealed
from deployments.messages.orders import CachedStep, Order

if TYPE_CHECKING:
    from deployments.replica import replica

R = TypeVar("R", bound="replica.Replica")


class _Deployed(Stoppable, Generic[R]):
    _replica: R

    async def run(self, order: Order, /, **inputs: Sealed | CachedStep) -> Sealed:
        return await self._replica.run(order, **inputs)

    async def fingerprint(self, family: str | None = None) -> str:
        return await self._replica.fingerprint(family)

    async def steps(self) -> int:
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
    def __init__(self, family: FamilyArgs, stage: str) -> None:
        with without_gc():
            from deployments.replica.replica import StageReplica

        self._replica = StageReplica(family, stage)


class DeployedSharedProcess(_Deployed["replica.SharedReplica"]):
    def __init__(self, args: SharedArgs) -> None:
        with without_gc():
            from deployments.replica.replica import SharedReplica

        self._replica = SharedReplica(args)

    async def swaps(self) -> int:
        return await self._replica.swaps()
