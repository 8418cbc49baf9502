"""First-block caching (`stages/block_cache.py`) for the transformers of diffusers' models.

diffusers' own cache keeps its memory in the transformer, where requests that take turns would read each other's. Here each pass brings
its request's memory along, and takes the new one away.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from torch import Tensor, nn

from aiprod_components.architectures.diffusers.builds import Build
from aiprod_components.architectures.hf.routed_blocks import RoutedBlocks
from aiprod_components.stages.block_cache import Computed, Streams, may_skip


class CachedPass:
    """A pass through all blocks, or through the first alone. `computed` is what its request remembers, before and after it."""

    def __init__(self, computed: Computed | None, *, blocks: int, stream: int, threshold: float) -> None:
        self.computed = computed
        self._left, self._stream, self._threshold = blocks, stream, threshold
        self._opening: Any = None  # what the first block returned

    def through(self, block: nn.Module, *args: Any, **kwargs: Any) -> Any:
        """Return what the next block makes. While blocks are skipped only the last one's result counts, so VACE may add to the others."""
        self._left -= 1
        if self._opening is None:
            self._opening = block(*args, **kwargs)
            self._changed = (_streams(self._opening)[self._stream] - (args[0] if args else kwargs["hidden_states"]),)
            if self.computed is not None and not may_skip([self._changed], [self.computed], threshold=self._threshold).cpu().all():
                self.computed = None
            return self._opening
        if self.computed is not None:
            return self._opening if self._left else self._with_added(self.computed.added)
        made = block(*args, **kwargs)
        if not self._left:
            added = tuple(last - first for last, first in zip(_streams(made), _streams(self._opening), strict=True))
            self.computed = Computed(self._changed, added)
        return made

    def _with_added(self, added: Streams) -> Any:
        made = tuple(first + more for first, more in zip(_streams(self._opening), added, strict=True))
        return made[0] if isinstance(self._opening, Tensor) else made


def cache_blocks(transformer: nn.Module, build: Build) -> None:
    for name in build.blocks:
        setattr(transformer, name, RoutedBlocks(getattr(transformer, name)))


@contextmanager
def cached_pass(transformer: nn.Module, build: Build, computed: Computed | None, *, threshold: float) -> Iterator[CachedPass]:
    """Use the cache for the pass that is made inside."""
    lists: list[RoutedBlocks] = [getattr(transformer, name) for name in build.blocks]
    cached = CachedPass(computed, blocks=sum(map(len, lists)), stream=build.stream, threshold=threshold)
    with ExitStack() as routes:
        for each in lists:
            routes.enter_context(each.routed(lambda blocks: (partial(cached.through, block) for block in blocks)))
        yield cached


def _streams(made: Any) -> Streams:
    return (made,) if isinstance(made, Tensor) else tuple(made)
