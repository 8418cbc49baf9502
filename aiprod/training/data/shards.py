"""Define the interface by which data preparation is spread over the workers of a cluster, without importing Ray."""

from collections.abc import Callable, Generator, Sequence
from typing import Protocol


class MapShards(Protocol):
    """Maps a function over shards (small groups of items) on a cluster's workers."""

    def __call__[T, R](self, work: Callable[[Sequence[T]], R], items: Sequence[T]) -> Generator[tuple[Sequence[T], R]]:
        """Call `work` on each shard of `items` in other processes, and yield (shard, result) in the order of completion.

        If a worker is lost, its shard runs again, so `work` must be safe to repeat. An AiprodError from `work` is
        raised here.
        """
        ...
