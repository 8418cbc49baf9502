"""Cache LoRAs in RAM, up to a budget of bytes, so that each file is read only once."""

import math
from collections.abc import Sequence
from weakref import WeakValueDictionary

from aiprod_components.byte_cache import ByteCache
from aiprod_components.calls import LoraUse
from aiprod_components.errors import WeightsChangedError
from aiprod_components.families.base import Family
from aiprod_components.lora.description import DISTILLED, LoraFile, lora_errors
from aiprod_components.lora.files import Lora

# The size of a rank-32 LoRA for Wan 14B. It is the estimate for every LoRA until the first file has been read.
TYPICAL_LORA_BYTES = 300_000_000
Key = tuple[str, str]  # a LoRA's name, and the hash of its file


class LoraCache:
    """Caches a family's LoRAs in RAM. It is thread-safe.

    The methods take `LoraUse`s, each of which names a LoRA that a call applies. An evicted LoRA is not read again as long
    as some call still holds a reference to it.

    The LoRA for few-step sampling, which is named `distilled`, does not count towards the budget. For LTX-2, that LoRA
    alone is larger than the budget.
    """

    def __init__(self, family: Family) -> None:
        self._family = family
        self._cached = ByteCache[Key, Lora](family.lora_host_bytes)
        self._distilled = ByteCache[Key, Lora](math.inf)
        self._alive = WeakValueDictionary[Key, Lora]()  # every LoRA that is still in RAM, cached or not
        self._latest_bytes = TYPICAL_LORA_BYTES  # size of the last LoRA read, as an estimate for unread ones

    def unread_bytes(self, uses: Sequence[LoraUse]) -> int:
        """Estimate the bytes of the LoRAs that are not cached, without looking at a file."""
        unread = {_key_of(use) for use in uses if self._cache_for(use).get(_key_of(use)) is None}
        return len(unread) * self._latest_bytes

    def gpu_bytes_of(self, uses: Sequence[LoraUse]) -> int:
        """Estimate the device memory that LoRAs take, without looking at a file."""
        loras = (self._alive.get(key) for key in {_key_of(use) for use in uses})
        return sum(self._latest_bytes if lora is None else lora.nbytes for lora in loras)

    def read_ahead(self, uses: Sequence[LoraUse]) -> tuple[Lora, ...]:
        """Read a call's LoRAs. As long as the caller holds the result, they are not read again."""
        return tuple(map(self.get, uses))

    def get(self, use: LoraUse) -> Lora:
        """Return a LoRA. Raises InvalidRequestError for one that is unknown or damaged.

        Raises WeightsChangedError when its file is not the one that the call was planned with.
        """
        key = _key_of(use)

        def read() -> Lora:
            lora = self._alive[key] = self._alive.get(key) or self._read(use)
            if use.name == DISTILLED:
                self._distilled.shrink(0)  # evict its earlier version
            return lora

        return self._cache_for(use).get_or_read(key, read, measure=lambda lora: lora.nbytes)

    def _cache_for(self, use: LoraUse) -> ByteCache[Key, Lora]:
        return self._distilled if use.name == DISTILLED else self._cached

    def _read(self, use: LoraUse) -> Lora:
        self._check(file := self._family.lora(use.name), use.digest)
        path = file.fetch()
        with lora_errors(file):
            lora = self._family.load_lora(path)
        self._check(file, use.digest)
        self._latest_bytes = lora.nbytes
        return lora

    def _check(self, file: LoraFile, digest: str) -> None:
        if digest not in ("", file.digest):
            raise WeightsChangedError(
                f"lora {file.name} was replaced after the job was planned; it is planned anew",
                family=self._family.name,
            )


def _key_of(use: LoraUse) -> Key:
    return use.name, use.digest


_caches = WeakValueDictionary[int, LoraCache]()  # each holds its family, so that the id stays its own


def lora_cache_of(family: Family) -> LoraCache:
    """Return the cache that all stages and transformers of a family share in this process."""
    return _caches.setdefault(id(family), LoraCache(family))
