"""Cache LoRAs in GPU memory up to a budget, and evict them when that memory is needed.

The cache holds copies of LoRAs that are in RAM. So evicting only frees a copy, and the next use copies the LoRA again.
"""

from collections.abc import Callable, Iterable
from threading import Lock
from weakref import WeakSet, ref

from aiprod_components.byte_cache import ByteCache
from aiprod_components.lora.files import Lora, count_bytes
from aiprod_components.lora.weight_changes import Change

# A LoRA's copy on the device, as pairs: a module's name, and the LoRA's change to that module, such as two low-rank factors.
DeviceCopy = list[tuple[str, Change]]

_all_caches = WeakSet["DeviceLoraCache"]()  # all caches of this process; `_lock` guards the set
_lock = Lock()


class DeviceLoraCache:
    """Caches one network's LoRAs on its device, up to `max_bytes`.

    The LoRAs that the current forward pass needs are kept even if they exceed `max_bytes`.
    """

    def __init__(self, max_bytes: float) -> None:
        # The keys are weak references (`ref`), so that this cache does not keep a LoRA alive in RAM.
        self._cached = ByteCache[ref[Lora], DeviceCopy](max_bytes)
        self._needed: set[ref[Lora]] = set()
        with _lock:
            _all_caches.add(self)

    def begin_pass(self, loras: Iterable[Lora]) -> None:
        """Note which LoRAs the next pass needs. All others are "spare", and may be evicted."""
        self._needed = set(map(ref, loras))

    def get(self, lora: Lora, copy_to_device: Callable[[Lora], DeviceCopy]) -> DeviceCopy:
        """Return a LoRA's copy on the device. On a cache miss, evict spare LoRAs as needed, and call `copy_to_device`."""
        if (device_copy := self._cached.get(ref(lora))) is None:
            self._cached.shrink(self._cached.max_bytes - lora.nbytes, needed=self._needed)
            device_copy = copy_to_device(lora)
            nbytes = sum(count_bytes(change) for _, change in device_copy)
            self._cached.put(ref(lora), device_copy, nbytes=nbytes, needed=self._needed)
        return device_copy

    def count_spare(self) -> int:
        """Return the bytes of the spare LoRAs."""
        return self._cached.count_spare(needed=self._needed)

    def drop(self, *, only_spare: bool = False) -> int:
        """Take LoRAs off the device, and return their bytes."""
        return self._cached.shrink(0, needed=self._needed if only_spare else ())


def drop_loras(*, only_spare: bool = False) -> int:
    """Take the LoRAs of all networks of this process off the device, and return their bytes."""
    with _lock:
        return sum(each.drop(only_spare=only_spare) for each in _all_caches)


def spare_lora_bytes() -> int:
    """Return the bytes of the LoRAs on the device that no network needed in its latest pass."""
    with _lock:
        return sum(each.count_spare() for each in _all_caches)
