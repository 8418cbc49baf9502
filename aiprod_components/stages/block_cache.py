"""Skip a transformer's blocks by reusing the residual that they added in an earlier forward pass.

Either the plan names the steps that skip all blocks (`calls/skips.py`), or the block cache decides: it computes the first block, and
skips the others if its residual is close to that of the last full pass. The residuals are stored in the request's state, for each
guidance pass. diffusers' own caches store them in the transformer, where interleaved requests would read each other's.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import torch
from torch import Tensor

Streams = tuple[Tensor, ...]  # the tokens of video, audio or both, as blocks see them


@dataclass(frozen=True)
class Computed:
    """The residuals of a row's last full pass: the first block's (`changed`) and the others' (`added`).

    For planned skips, `added` covers all blocks.
    """

    changed: Streams
    added: Streams


class TokenShards(Protocol):
    """Shards the first stream's tokens across ranks, for sequence parallelism."""

    def of(self, whole: Tensor, *, dim: int) -> Tensor: ...

    def all_tokens(self, x: Tensor) -> Tensor: ...


class BlockRunner:
    """Runs one forward pass of a batch. Call `choose_rows`, compute the remaining blocks for these rows, and call `finish`.

    computed   each row's last full pass; after `finish` that is this one, unless the row has skipped. The rows divide the batch evenly
    threshold  the option `cache`. With 0 the plan has decided, and each row with `computed` skips
    remembers  whether a later step needs this pass
    shares     set if the blocks see only this rank's tokens. A request stores all tokens, so that it can resume on other ranks
    """

    def __init__(
        self, computed: Sequence[Computed | None], *, threshold: float, remembers: bool, shares: TokenShards | None = None
    ) -> None:
        self.computed = list(computed)
        self.threshold = threshold
        self.is_skipped = not threshold and all(computed)
        self.is_plain = not (threshold or remembers or any(computed))
        self._shares = shares

    def choose_rows(self, entered: Streams, start: Streams, *, together: bool = True) -> list[int]:
        """Return the rows that cannot skip. If they go `together`, that is all or none.

        `start` is what the first block has made of the tokens that `entered` it. Without a threshold no block has run, so both are equal.
        """
        count = len(self.computed)
        self._start = start
        self._changed = _differences(start, entered, count) if self.threshold else [()] * count
        skipping = self._skipping_rows()
        if together and len(skipping) < count:
            skipping = []
        self._rows = [row for row in range(count) if row not in skipping]
        return self._rows

    def finish(self, made: Streams) -> Streams:
        """Return all rows' tokens after the last block, given what it has `made` of the chosen rows. Without any, that is not read."""
        if self.is_plain:
            return made
        rows, start = self._rows, self._start
        is_full = len(rows) == len(self.computed)
        if rows:
            added = _differences(made, start if is_full else tuple(stream[rows] for stream in start), len(rows))
            for row, own in zip(rows, added, strict=True):
                self.computed[row] = Computed(self._changed[row], self._gathered(own))
        if is_full:
            return made
        by_stream = zip(*(self._own_shard(each.added) for each in self.computed if each), strict=True)
        streams = tuple(x + (parts[0] if len(parts) == 1 else torch.cat(parts)) for x, parts in zip(start, by_stream, strict=True))
        for stream, exact in zip(streams, made if rows else (), strict=False):
            stream[rows] = exact  # taking the difference and adding it again would round
        return streams

    def _skipping_rows(self) -> list[int]:
        """Return the rows whose last full pass may replace this one. With a threshold, this waits for the device once."""
        known = {row: each for row, each in enumerate(self.computed) if each}
        if not known or not self.threshold:
            return list(known)
        distances = [torch.stack(list(map(_distance, self._changed[row], each.changed))) for row, each in known.items()]
        is_near = torch.stack(distances).amax(dim=1) < self.threshold  # an unchanged stream gives 0/0, which is below no threshold
        return [row for row, near in zip(known, is_near.cpu().tolist(), strict=True) if near]

    def _own_shard(self, added: Streams) -> Streams:
        return added if self._shares is None else (self._shares.of(added[0], dim=1), *added[1:])

    def _gathered(self, added: Streams) -> Streams:
        return added if self._shares is None else (self._shares.all_tokens(added[0]), *added[1:])


def _differences(after: Streams, before: Streams, rows: int) -> list[Streams]:
    """Return each row's difference in memory of its own, so that a row does not keep the others alive."""
    by_stream = [map(torch.sub, new.chunk(rows), old.chunk(rows)) for new, old in zip(after, before, strict=True)]
    return list(zip(*by_stream, strict=True))


def _distance(now: Tensor, then: Tensor) -> Tensor:
    """Return the mean absolute difference relative to the mean absolute value, in float32."""
    return (now - then).abs().mean(dtype=torch.float32) / then.abs().mean(dtype=torch.float32)
