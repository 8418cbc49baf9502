"""Run slow database queries one at a time, and fairly among tenants.

These are the queries behind reports such as a tenant's usage, which may read millions of rows.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from deployments.jobs.db.threads import database_limit, read_interruptibly

REPORT_SECONDS = 60.0  # the timeout of a query, including its wait in the queue


class ReportQueue:
    """Runs one query at a time. Tenants take turns: a tenant's next query waits for at most one query of each other tenant."""

    def __init__(self) -> None:
        # A query first takes its tenant's lock, so each tenant has at most one query waiting for `_running`.
        self._of_tenant = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._running = asyncio.Lock()
        self._thread = ThreadPoolExecutor(1, "database-reports")  # so that no report takes a thread from polls

    async def run[T](self, query: Callable[..., T], /, *arguments: object, tenant: str) -> T:
        async with database_limit(REPORT_SECONDS), self._of_tenant[tenant], self._running:
            return await read_interruptibly(self._thread, partial(query, *arguments), seconds=REPORT_SECONDS)
