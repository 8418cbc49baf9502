"""Cache values in memory, up to a total size in bytes."""

from collections import OrderedDict
from collections.abc import Callable, Container, Hashable
from threading import Lock, RLock
from weakref import WeakValueDictionary


class ByteCache[K: Hashable, V]:
    """A thread-safe LRU cache: when it is full, it evicts the least recently used value."""

    def __init__(self, max_bytes: float) -> None:
        self.max_bytes = max_bytes
        self.nbytes = 0
        self._entries = OrderedDict[K, tuple[V, int]]()  # each value with its size in bytes, least recently used first
        self._readers = WeakValueDictionary[K, Lock]()  # one lock for each key that `get_or_read` is reading
        self._lock = RLock()

    def get(self, key: K) -> V | None:
        with self._lock:
            if key not in self._entries:
                return None
            self._entries.move_to_end(key)
            return self._entries[key][0]

    def get_or_read(self, key: K, read: Callable[[], V], *, measure: Callable[[V], int]) -> V:
        """Return the cached value, or call `read` and cache its result. `measure` returns a value's size in bytes.

        If several threads ask for the same key, one reads the value and the others wait for it.
        """
        with self._lock:
            key_lock = self._readers.setdefault(key, Lock())
        with key_lock:
            if (value := self.get(key)) is None:
                value = read()
                self.put(key, value, nbytes=measure(value))
            return value

    def put(self, key: K, value: V, *, nbytes: int, needed: Container[K] = ()) -> None:
        """Cache a value, unless the key is cached already or the value is larger than `max_bytes`.

        Keys in `needed` are stored at any size, and this call does not evict them, even if the cache exceeds its limit.
        """
        with self._lock:
            if key in self._entries or (nbytes > self.max_bytes and key not in needed):
                return
            self._entries[key] = value, nbytes
            self.nbytes += nbytes
            self.shrink(self.max_bytes, needed=needed)

    def shrink(self, max_bytes: float, *, needed: Container[K] = ()) -> int:
        """Evict values until at most `max_bytes` are left, or only `needed` ones. Return the freed bytes."""
        with self._lock:
            before = self.nbytes
            leaving: list[K] = []
            for key, (_, nbytes) in self._entries.items():
                if self.nbytes <= max_bytes:
                    break
                if key not in needed:
                    leaving.append(key)
                    self.nbytes -= nbytes
            for key in leaving:
                del self._entries[key]
            return before - self.nbytes

    def count_spare(self, *, needed: Container[K]) -> int:
        """Return the bytes of the values that are not `needed`."""
        with self._lock:
            return sum(nbytes for key, (_, nbytes) in self._entries.items() if key not in needed)
