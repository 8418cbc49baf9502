"""Answer the calls that the front in Serve's proxies makes to an ingress."""

from collections.abc import Mapping, Sequence
from functools import partial

from aiprod_components.errors import MissingArtifactError
from deployments.api.request_metrics import count_overload
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.keys import SECRET
from deployments.service.auth import LOCAL_TENANT
from deployments.service.file_ranges import FileRange
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread


class FrontCalls:
    """Only processes of the cluster can call these, so they check no caller."""

    def __init__(self, storage: Storage, *, needs_keys: bool) -> None:
        self._storage = storage
        self._needs_keys = needs_keys

    async def find_tenants(self, keys: Sequence[str]) -> Sequence[str | None]:
        if not self._needs_keys and not any(map(SECRET.fullmatch, keys)):
            return [LOCAL_TENANT] * len(keys)
        return await in_database_thread(self._storage.keys.find_tenants, keys)

    async def read_file(self, part: FileRange) -> bytes:
        """Return no bytes of a file that was deleted meanwhile: Serve would log an exception as an error."""
        try:
            return await in_store_thread(partial(self._storage.artifacts.get_range, part.key, start=part.start, end=part.end))
        except MissingArtifactError:
            return b""

    async def count_overload(self, refusals: Mapping[str, int]) -> None:
        for protocol, count in refusals.items():
            count_overload(protocol, count)
