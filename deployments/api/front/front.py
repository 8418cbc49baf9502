"""Hold the state of "the front", which is this project's layer inside Serve's proxy.

The front sees each request before an ingress does. Its admission control queues requests fairly by tenant, and refuses
a flood. The front also sends large downloads. HTTP and gRPC share one `Front` in each proxy.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from contextvars import Context
from functools import cache
from typing import Any

from ray.exceptions import RayActorError, RayError
from ray.serve.exceptions import RayServeException

from deployments.api.front.admission import Admission
from deployments.api.front.downloads import Downloads
from deployments.api.front.tenants import CALL_TIMEOUT_SECONDS, TenantCache
from deployments.config.defaults import INGRESS
from deployments.head.peer import PeerDeployment
from deployments.service.file_ranges import FileRange

# Requests without a tenant fall into these groups: those without a valid API key, those with a signed link, and CORS
# preflights. Admission control treats each group as one tenant.
ANONYMOUS = "no valid key"
LINK_VIEWERS = "signed links"
PREFLIGHTS = "preflights"
# All results that `Front.tenant_of` can have on a server without API keys, whose only tenant is named "local".
KEYLESS_TENANTS = (ANONYMOUS, "tenant local")
READ_SECONDS = 30.0  # timeout for an ingress to read one part of a file that is being downloaded
REPORT_SECONDS = 1.0  # how often the counts of refused requests are sent to an ingress, which keeps the metrics


class Front:
    """Admits requests and sends files for one proxy.

    `ingress` is a function that returns a Serve handle to the ingress deployment.
    `requests` is the admission queue of ordinary requests. `probes` is a separate queue for health checks. There, each
    pair of a client's address and an endpoint is treated as one tenant.
    """

    def __init__(self, ingress: Callable[[], Awaitable[Any]]) -> None:
        self._ingress = ingress
        self._tenants = TenantCache(self._find_tenants)
        self._refused = Counter[str]()  # the refused requests that no ingress has been told of yet, by protocol
        self._reporting: asyncio.Task[None] | None = None
        self.requests = Admission()
        self.probes = Admission()
        self.downloads = Downloads(self._read_file)

    async def tenant_of(self, key: str | None) -> str:
        """Return the name under which admission control queues the requests that have this API key."""
        tenant = await self._tenants.tenant_of(key)
        return ANONYMOUS if tenant is None else f"tenant {tenant}"

    def count_refusal(self, protocol: str) -> None:
        """Count a refused request. A background task adds the count to an ingress's metrics a moment later."""
        self._refused[protocol] += 1
        if self._reporting is None or self._reporting.done():
            # The task outlives this request, so it gets an empty context instead of the request's context variables.
            self._reporting = asyncio.create_task(self._report_refusals(), context=Context())

    async def _report_refusals(self) -> None:
        while self._refused:
            await asyncio.sleep(REPORT_SECONDS)
            refused, self._refused = self._refused, Counter[str]()
            with suppress(RayError, RayServeException, TimeoutError):
                async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
                    await (await self._ingress()).count_overload.remote(dict(refused))

    async def _find_tenants(self, keys: Sequence[str]) -> Sequence[str | None]:
        return await (await self._ingress()).find_tenants.remote(keys)

    async def _read_file(self, part: FileRange) -> bytes:
        async def read() -> bytes:
            async with asyncio.timeout(READ_SECONDS):
                return await (await self._ingress()).read_file.remote(part)

        with suppress(RayActorError, TimeoutError):  # that ingress has died, and any other can read the file too
            return await read()
        return await read()


@cache
def get_process_front() -> Front:
    """Return the front of this process."""
    return Front(PeerDeployment(INGRESS).handle)
