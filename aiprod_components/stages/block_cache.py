"""Skip a transformer's blocks by reusing the residual that they added in an earlier forward pass.

A residual is the output of some blocks minus their input. A "full pass" is a forward pass that skips no block.
There are two ways to decide when to skip:

- With MagCache, the plan names the sampler steps that skip all blocks (`calls/skips.py`).
- With the option `cache`, each pass computes the first block. If that block's residual has changed little since the
  last full pass, the other blocks are skipped.

A "row" of a batch is one request with one guidance branch, such as its negative prompt. Each row has its own residuals,
which are stored in the request's state. diffusers' own caches store residuals in the transformer instead. There,
requests that take turns on the GPU would read each other's residuals.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import torch
from torch import Tensor

Streams = tuple[Tensor, ...]  # the hidden states between blocks, with one tensor per modality: video, audio, or both


@dataclass(frozen=True)
class BlockResiduals:
    """The residuals of a row's last full pass: that of the first block (`first_block`), and that of all others (`other_blocks`).

    With MagCache, `other_blocks` covers all blocks.
    """

    first_block: Streams
    other_blocks: Streams


class TokenShards(Protocol):
    """Shards the first stream's tokens across ranks, for sequence parallelism."""

    def local_shard(self, whole: Tensor, *, dim: int) -> Tensor: ...  # returns this rank's shard

    def all_tokens(self, x: Tensor) -> Tensor: ...  # gathers the shards of all ranks


class BlockRunner:
    """Decides which rows of one forward pass skip their blocks, and fills in the results of those rows.

    Call `choose_rows`, compute the remaining blocks for the rows that it returns, and call `finish`.

    - `residuals`: the residuals of each row's last full pass, or None. `finish` updates them for the rows that did not skip.
      A row may take several entries of the tensors' batch dimension, but all rows take equally many.
    - `threshold`: the value of the option `cache`. A row skips if the relative change of its first block's residual is
      below this value. With 0, nothing is compared, and each row that has residuals skips, as MagCache needs.
    - `caches_residuals`: whether a later step needs this pass's residuals.
    - `shards`: set if the blocks see only this rank's tokens. The residuals are stored for all tokens, so that a request
      can resume on other ranks.
    """

    def __init__(
        self, residuals: Sequence[BlockResiduals | None], *, threshold: float, caches_residuals: bool, shards: TokenShards | None = None
    ) -> None:
        self.residuals = list(residuals)
        self.threshold = threshold
        self.is_skipped = not threshold and all(residuals)  # all rows skip, so no block needs to run
        self.is_inactive = not (threshold or caches_residuals or any(residuals))  # nothing is skipped or stored
        self._shards = shards

    def choose_rows(self, entered: Streams, start: Streams, *, together: bool = True) -> list[int]:
        """Return the rows that cannot skip. With `together`, all rows are computed if any must be.

        `entered` is the first block's input and `start` its output. Without a threshold no block has run yet, so both are equal.
        """
        count = len(self.residuals)
        self._start = start
        self._first_block_residuals = _differences(start, entered, count) if self.threshold else [()] * count
        skipping = self._skipping_rows()
        if together and len(skipping) < count:
            skipping = []
        self._rows = [row for row in range(count) if row not in skipping]
        return self._rows

    def finish(self, made: Streams) -> Streams:
        """Return all rows' tokens after the last block, given what it has `made` of the chosen rows. Without any, that is not read."""
        if self.is_inactive:
            return made
        rows = self._rows
        start = self._start
        is_full = len(rows) == len(self.residuals)
        if rows:
            added = _differences(made, start if is_full else tuple(stream[rows] for stream in start), len(rows))
            for row, own in zip(rows, added, strict=True):
                self.residuals[row] = BlockResiduals(self._first_block_residuals[row], self._gathered(own))
        if is_full:
            return made
        by_stream = zip(*(self._own_shard(each.other_blocks) for each in self.residuals if each), strict=True)
        streams = tuple(x + (parts[0] if len(parts) == 1 else torch.cat(parts)) for x, parts in zip(start, by_stream, strict=True))
        for stream, exact in zip(streams, made if rows else (), strict=False):
            stream[rows] = exact  # taking the difference and adding it again would round
        return streams

    def _skipping_rows(self) -> list[int]:
        """Return the rows whose last full pass may replace this one. With a threshold, this waits for the device once."""
        known = {row: each for row, each in enumerate(self.residuals) if each}
        if not known or not self.threshold:
            return list(known)
        distances = [
            torch.stack(list(map(_distance, self._first_block_residuals[row], each.first_block, strict=True)))
            for row, each in known.items()
        ]
        is_near = torch.stack(distances).amax(dim=1) < self.threshold  # an unchanged stream gives 0/0, which is below no threshold
        return [row for row, near in zip(known, is_near.cpu().tolist(), strict=True) if near]

    def _own_shard(self, added: Streams) -> Streams:
        return added if self._shards is None else (self._shards.local_shard(added[0], dim=1), *added[1:])

    def _gathered(self, added: Streams) -> Streams:
        return added if self._shards is None else (self._shards.all_tokens(added[0]), *added[1:])


def _differences(after: Streams, before: Streams, rows: int) -> list[Streams]:
    """Return each row's difference in memory of its own, so that a row does not keep the others alive."""
    by_stream = [map(torch.sub, new.chunk(rows), old.chunk(rows), strict=True) for new, old in zip(after, before, strict=True)]
    return list(zip(*by_stream, strict=True))


def _distance(now: Tensor, then: Tensor) -> Tensor:
    """Return the mean absolute difference relative to the mean absolute value, in float32."""
    return (now - then).abs().mean(dtype=torch.float32) / then.abs().mean(dtype=torch.float32)
