"""Hold what HTTP and gRPC share in one Serve proxy: the admission queues, the downloads, and the calls to the ingresses.

"The front" is this project's layer inside Serve's proxy. It sees each request before an ingress does.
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
KEYLESS_TENANTS = (ANONYMOUS, "tenant local")  # the only tenants of a server without API keys
READ_SECONDS = 30.0  # timeout for reading one part of a file
REPORT_SECONDS = 1.0  # interval at which refused requests are reported to an ingress


class Front:
    """Admits requests and sends files for one proxy.

    The function `ingress` returns a handle to the ingresses. `requests` is the admission queue of ordinary requests.
    `probes` is a separate queue for health checks, in which each pair of client address and endpoint counts as a tenant.
    """

    def __init__(self, ingress: Callable[[], Awaitable[Any]]) -> None:
        self._ingress = ingress
        self._tenants = TenantCache(self._find_tenants)
        self._refused = Counter[str]()
        self._reporting: asyncio.Task[None] | None = None
        self.requests = Admission()
        self.probes = Admission()
        self.downloads = Downloads(self._read_file)

    async def tenant_of(self, key: str | None) -> str:
        """Return the name under which admission control queues the requests that have this API key."""
        tenant = await self._tenants.tenant_of(key)
        return ANONYMOUS if tenant is None else f"tenant {tenant}"

    def count_refusal(self, protocol: str) -> None:
        """Count a refusal in the metrics of an ingress, a moment later."""
        self._refused[protocol] += 1
        if self._reporting is None or self._reporting.done():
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
