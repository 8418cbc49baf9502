"""First-block caching (`stages/block_cache.py`) and skipped passes (`calls/skips.py`) for LTX-2's transformer.

diffusers' own cache hooks do not fit: they never forget a request, and they know one stream of tokens where LTX-2's blocks return two.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from torch import Tensor, nn

from aiprod_components.architectures.hf.routed_blocks import RoutedBlocks
from aiprod_components.architectures.hf.token_shares import Shares
from aiprod_components.calls import Pass
from aiprod_components.stages.block_cache import Computed, Streams, add_known, may_skip, row_differences

Block = Callable[..., Streams]
Asked = tuple[int, Tensor, Tensor, Tensor]  # the step in which a pass was asked for, and its pictures, sound and noise level


@dataclass(frozen=True)
class BlockCache:
    """What a request remembers of each kind of pass.

    `asked` has what each was computed from, which is small enough to be kept.
    """

    passes: Mapping[Pass, Computed] = field(default_factory=dict[Pass, Computed])
    asked: Mapping[Pass, Asked] = field(default_factory=dict[Pass, Asked])


class CachedPass:
    """A batch's pass through the blocks. `computed` is what each row remembers: before the pass of the last one, afterwards of this one."""

    def __init__(self, computed: Sequence[Computed | None]) -> None:
        self.computed: Sequence[Computed | None] = computed

    def through(self, blocks: Iterable[Block], *, threshold: float) -> Iterator[Block]:
        """Yield what the transformer calls as its blocks: all of them, or the first and one that adds what the others added before."""
        first, *others = blocks
        opening = last = _Recorder(first)
        yield opening
        changed = row_differences(opening.made, opening.taken)
        if known := self._known(changed, threshold=threshold):
            yield lambda **given: add_known(_streams(given), known)
            return
        for block in others:
            last = _Recorder(block)
            yield last
        self.computed = [Computed(*both) for both in zip(changed, row_differences(last.made, opening.made), strict=True)]

    def _known(self, changed: list[Streams], *, threshold: float) -> list[Computed]:
        """Return what replaces the other blocks, or nothing unless it does so for every row. Synchronizes with the device once."""
        known = [row for row in self.computed if row is not None]
        return known if len(known) == len(changed) and bool(may_skip(changed, known, threshold=threshold).cpu().all()) else []


class PlannedPass(CachedPass):
    """A batch that skips all blocks if its rows remember what these add. Otherwise its rows remember that afterwards.

    They remember all video tokens, also where ranks have `shares` of them.
    """

    computed: Sequence[Computed | None]

    def __init__(self, computed: Sequence[Computed | None], shares: Shares | None) -> None:
        super().__init__(computed)
        self._shares = shares

    def route(self, blocks: Iterable[Block]) -> Iterator[Block]:
        if known := [row for row in self.computed if row is not None]:
            yield lambda **given: add_known(_streams(given), [self._own_share(row) for row in known])
            return
        first, *others = blocks
        opening = last = _Recorder(first)
        yield opening
        for block in others:
            last = _Recorder(block)
            yield last
        self.computed = [Computed((), self._gathered(added)) for added in row_differences(last.made, opening.taken)]

    def _own_share(self, row: Computed) -> Computed:
        video, audio = row.added
        return row if self._shares is None else Computed((), (self._shares.of(video, dim=1), audio))

    def _gathered(self, added: Streams) -> Streams:
        video, audio = added
        return added if self._shares is None else (self._shares.all_tokens(video), audio)


class CachedBlocks(RoutedBlocks):
    """A transformer's blocks, of which a cached pass can skip all but the first."""

    def __init__(self, blocks: nn.ModuleList, *, threshold: float) -> None:
        super().__init__(blocks)
        self.threshold = threshold


@contextmanager
def cached_pass(transformer: Any, computed: Sequence[Computed | None]) -> Iterator[CachedPass]:
    """Use the cache for the pass made inside, if the transformer has one. `computed` is what each row remembers."""
    cached, blocks = CachedPass(computed), transformer.transformer_blocks
    if not isinstance(blocks, CachedBlocks):
        yield cached
        return
    with blocks.routed(partial(cached.through, threshold=blocks.threshold)):
        yield cached


@contextmanager
def planned_pass(transformer: Any, computed: Sequence[Computed | None], shares: Shares | None) -> Iterator[CachedPass]:
    """Skip or remember the pass made inside. Either all of its rows have `computed`, or none."""
    planned = PlannedPass(computed, shares)
    with transformer.transformer_blocks.routed(planned.route):
        yield planned


def cache_blocks(transformer: Any, *, threshold: float) -> None:
    """Let cached passes skip blocks when the first block's relative difference to the last step is below `threshold`."""
    transformer.transformer_blocks = CachedBlocks(transformer.transformer_blocks, threshold=threshold)


class _Recorder:
    """Calls a block and keeps its input and output."""

    def __init__(self, block: Block) -> None:
        self._block = block

    def __call__(self, **given: Any) -> Streams:
        self.taken = _streams(given)
        self.made = self._block(**given)
        return self.made


def _streams(given: Mapping[str, Any]) -> Streams:
    """Return the tokens among a block's arguments."""
    return given["hidden_states"], given["audio_hidden_states"]
