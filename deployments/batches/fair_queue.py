"""Share the work on batches fairly among tenants.

The feeder (`feeder.py`) turns the requests in batches into jobs, and collects their results. It queues that work here.
One tenant may have a hundred batches that wait for a slow media host. Those batches must not hold up other tenants.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence

from deployments.batches.pauses import batch_pause
from deployments.failures import is_transient
from deployments.jobs.batches import Batch
from deployments.telemetry.logs import logger

log = logger(__name__)

MAX_CONCURRENT_BATCHES = 4  # batches that are worked on at once, each of a different tenant

# One action on a batch, such as creating its next jobs or collecting its results.
Action = Callable[[], Awaitable[None]]


class FairQueue:
    """Runs each batch's actions in a background task. A batch has at most one task. Calls `on_end` when a task has finished."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        self._on_end = on_end
        self._tasks: dict[str, asyncio.Task[None]] = {}  # by batch id
        self._failures: dict[str, int] = {}  # consecutive failures, by batch
        self._tenants = defaultdict[str, asyncio.Lock](asyncio.Lock)  # a tenant's batches run one at a time
        self._all = asyncio.Semaphore(MAX_CONCURRENT_BATCHES)  # limits the running batches of all tenants together

    def forget_ended(self) -> None:
        """Forget the finished tasks, so that `start` accepts their batches again.

        Call this before reading the batches from the database, not after. Otherwise a task could change its batch after
        the read, finish and be forgotten. `start` would then accept the outdated copy of that batch.
        """
        self._tasks = {batch: task for batch, task in self._tasks.items() if not task.done()}

    def start(self, batch: Batch, actions: Sequence[Action]) -> None:
        """Queue the actions for a batch, unless it has a task already."""
        if actions and batch.id not in self._tasks:
            self._tasks[batch.id] = asyncio.create_task(self._run(batch, actions))

    def cancel(self, batch: Batch) -> None:
        if (task := self._tasks.get(batch.id)) is not None:
            task.cancel()

    def cancel_all(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def _run(self, batch: Batch, actions: Sequence[Action]) -> None:
        failures = self._failures.pop(batch.id, 0)
        try:
            async with self._tenants[batch.tenant], self._all:
                for action in actions:
                    await action()
        except Exception as error:  # one batch must not end the others
            self._failures[batch.id] = failures + 1
            seconds = batch_pause(failures + 1)
            log.error("batch %s goes on in %g s: %s", batch.id, seconds, error, exc_info=not is_transient(error))
            await asyncio.sleep(seconds)
        self._on_end()
