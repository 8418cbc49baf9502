"""Define the interface through which the service layer calls the dispatchers of its cluster."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol


class DrainProgress(NamedTuple):
    """Says whether a cluster is draining, and how many jobs it still holds. None means unknown at the moment."""

    is_draining: bool | None = None
    jobs: int | None = None


class Drain(Protocol):
    """Switches draining on or off. A draining cluster finishes its jobs and claims no more."""

    async def set_draining(self, is_draining: bool) -> None: ...

    async def progress(self) -> DrainProgress: ...


@dataclass
class Dispatchers:
    """Holds the calls to the dispatchers. It does no harm if `wake` or `cancel` is lost, since dispatchers also poll the database."""

    wake: Callable[[], Awaitable[None]]  # tells a dispatcher that there are new jobs
    cancel: Callable[[str], Awaitable[None]]  # tells the dispatchers to stop the job with this id
    drain: Drain
