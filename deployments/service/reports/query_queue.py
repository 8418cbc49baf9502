"""Run the queries that may read millions of rows: one at a time, with the tenants taking turns."""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import TypeVar

from deployments.jobs.db.threads import database_limit, in_database_thread

REPORT_SECONDS = 60.0  # to wait and to run

T = TypeVar("T")


class ReportQueue:
    """Lets a query wait for at most one of each other tenant, however many these have sent."""

    def __init__(self) -> None:
        self._of_tenant = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._running = asyncio.Lock()

    async def run(self, query: Callable[..., T], /, *arguments: object, tenant: str) -> T:
        async with database_limit(REPORT_SECONDS), self._of_tenant[tenant], self._running:
            return await in_database_thread(query, *arguments, seconds=REPORT_SECONDS)
