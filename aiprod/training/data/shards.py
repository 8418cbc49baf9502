"""Define the interface by which data preparation is spread over the workers of a cluster, without importing Ray."""

from collections.abc import Callable, Generator, Sequence
from typing import Protocol, TypeVar

T = TypeVar("T")
R = TypeVar("R")


class MapShards(Protocol):
    def __call__(self, work: Callable[[Sequence[T]], R], items: Sequence[T]) -> Generator[tuple[Sequence[T], R]]:
        """Call `work` with a few items at a time, in other processes. Yield each shard with its result, as they end.

        A shard whose worker was lost is done again, so `work` must resume. An AiprodError that it raises is raised here.
        """
        ...
