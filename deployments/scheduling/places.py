"""Keep places in the replicas free for other jobs.

A replica lets other calls go before those of a batch, but only among the calls that it has accepted. The rest wait in Serve's router, in
the order of their arrival. So the calls of batches wait here instead, and take at most half of what a stage's replicas accept.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import Any

LOOK_SECONDS = 1.0  # between two looks for new replicas


class BatchPlaces:
    """The calls that a dispatcher's batch jobs have at each FAMILY.STAGE. `most` says how many it may have there now."""

    def __init__(self, most: Callable[[str], int]) -> None:
        self._most = most
        self._calls = defaultdict[str, list[asyncio.Task[Any]]](list)
        self._turns = defaultdict[str, asyncio.Lock](asyncio.Lock)

    async def wait(self, place: str) -> None:
        """Wait in turn until the stage has room. Send the call and `hold` it before awaiting anything else."""
        async with self._turns[place]:
            while len(calls := self._under_way(place)) >= self._most(place):
                await asyncio.wait(calls, timeout=LOOK_SECONDS, return_when=asyncio.FIRST_COMPLETED)

    def hold(self, place: str, call: asyncio.Task[Any]) -> None:
        """Count a call until its task ends."""
        self._calls[place].append(call)

    def _under_way(self, place: str) -> list[asyncio.Task[Any]]:
        self._calls[place] = [call for call in self._calls[place] if not call.done()]
        return self._calls[place]
