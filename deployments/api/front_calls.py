"""Answer the calls that the front makes to an ingress replica: look up tenants, read files, and count refused requests.

The front (`front/`) is our code inside Serve's proxies. It does admission control and serves large downloads.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from aiprod_components.errors import MissingArtifactError
from deployments.api.request_metrics import count_overload
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.keys import KEY_SECRET_PATTERN
from deployments.service.auth import LOCAL_TENANT
from deployments.service.file_ranges import FileRange
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread


class FrontCalls:
    """Serves the front. Only processes of the cluster can call these methods, so they do not authorize the caller."""

    def __init__(self, storage: Storage, *, needs_keys: bool) -> None:
        self._storage = storage
        self._needs_keys = needs_keys

    async def find_tenants(self, keys: Sequence[str]) -> Sequence[str | None]:
        """Return the tenant of each API key, or None for an invalid key."""
        # A server that requires no API keys has one tenant, so the database is not needed.
        # A key that looks like a real API key (`KEY_SECRET_PATTERN`) is looked up all the same: the server's first key may have
        # been created after this replica started.
        if not self._needs_keys and not any(map(KEY_SECRET_PATTERN.fullmatch, keys)):
            return [LOCAL_TENANT] * len(keys)
        return await in_database_thread(self._storage.keys.find_tenants, keys)

    async def read_file(self, part: FileRange) -> bytes:
        """Read a range of a file. If it was deleted meanwhile, return no bytes: Serve would log an exception as an error."""
        try:
            return await in_store_thread(partial(self._storage.artifacts.get_range, part.key, start=part.start, end=part.end))
        except MissingArtifactError:
            return b""

    async def count_overload(self, refusals: Mapping[str, int]) -> None:
        """Add requests that a proxy has refused to the metrics. `refusals` has their number by protocol."""
        for protocol, count in refusals.items():
            count_overload(protocol, count)
