"""Limit how many calls of batch jobs are sent to a stage, so that its replicas have free slots for interactive calls.

A batch job belongs to a batch of requests that a client has submitted together. This has nothing to do with GPU batching.

A replica prioritizes only the calls that it has accepted. Further calls wait in Serve's router, first come, first served.
So batch calls wait here instead, ordered by the scheduling policy. A `stage_id` is a stage's full name, FAMILY.STAGE.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable

from deployments.scheduling.gate import Gate
from deployments.scheduling.job_priority import JobPriority

POLL_SECONDS = 1.0  # interval between checks for new replicas


class BatchGates:
    """Holds one gate (a fair semaphore) for each stage.

    `size_of(stage_id)` returns how many batch calls the stage may have at once.
    `shared_app_of(stage_id)` returns the name of the shared process that runs the stage, or None if the stage has its own replicas.
    The stages of one shared process have the same replicas, so they share one gate.
    """

    def __init__(
        self,
        size_of: Callable[[str], int],
        shared_app_of: Callable[[str], str | None] = lambda stage_id: None,
    ) -> None:
        self._shared_app_of = shared_app_of
        self._size_of = size_of
        self._gates = defaultdict[str, Gate](lambda: Gate(0))  # a new gate has no slots until `enter` resizes it

    async def enter(self, priority: JobPriority, stage_id: str, cost: float) -> Callable[[], None]:
        """Wait until a call may be sent. Return the function to call when it has ended."""
        gate = self._gates[self._shared_app_of(stage_id) or stage_id]
        gate.resize(self._size_of(stage_id))
        resizing = asyncio.create_task(self._resize_periodically(gate, stage_id))
        try:
            await gate.enter(priority, cost=cost)
        finally:
            resizing.cancel()
        return gate.leave

    async def _resize_periodically(self, gate: Gate, stage_id: str) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            gate.resize(self._size_of(stage_id))
