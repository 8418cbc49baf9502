"""What the service needs of the dispatchers of its cluster."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol


class DrainProgress(NamedTuple):
    """Whether a cluster is drained, and how many jobs it holds. None: that is not known now."""

    is_draining: bool | None = None
    jobs: int | None = None


class Drain(Protocol):
    """The switch that lets a cluster finish its jobs and claim no more."""

    async def order(self, is_draining: bool) -> None: ...

    async def progress(self) -> DrainProgress: ...


@dataclass
class Dispatchers:
    """Messages to the dispatchers. `wake` and `cancel` may get lost: these read the database too."""

    wake: Callable[[], Awaitable[None]]
    cancel: Callable[[str], Awaitable[None]]
    drain: Drain
