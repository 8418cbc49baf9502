"""First-block caching: what a row remembers, and when that replaces its blocks.

When the first block changes a row's tokens nearly as it did in the row's last pass through all blocks, the other blocks are skipped, and
what they added then is added again. A request remembers this in its state, for each kind of pass.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import torch
from jaxtyping import Bool
from torch import Tensor

Streams = tuple[Tensor, ...]  # tokens of pictures, sound or both, as blocks see them


@dataclass(frozen=True)
class Computed:
    """A row's last pass through all blocks: what the first block changed, and what the others added."""

    changed: Streams
    added: Streams


def may_skip(changed: Sequence[Streams], known: Sequence[Computed], *, threshold: float) -> Bool[Tensor, " B"]:
    """Return for each row whether the first block's change is within `threshold` of the known one, in all streams."""
    rows = [torch.stack(list(map(_distance, now, then.changed))) for now, then in zip(changed, known, strict=True)]
    return torch.stack(rows).amax(dim=1) < threshold  # an unchanged stream gives 0/0, which is below no threshold


def row_differences(after: Streams, before: Streams) -> list[Streams]:
    """Return each row's difference in memory of its own, so that a row does not keep the others alive."""
    pairs = list(zip(after, before, strict=True))
    return [tuple(new[row : row + 1] - old[row : row + 1] for new, old in pairs) for row in range(len(after[0]))]


def add_known(streams: Streams, known: Sequence[Computed]) -> Streams:
    """Add to each row what its skipped blocks added in its last pass through them."""
    parts = zip(streams, zip(*(row.added for row in known), strict=True), strict=True)
    return tuple(stream + (added[0] if len(added) == 1 else torch.cat(added)) for stream, added in parts)


def _distance(now: Tensor, then: Tensor) -> Tensor:
    """Return the mean absolute difference relative to the mean absolute value, in float32."""
    return (now - then).abs().mean(dtype=torch.float32) / then.abs().mean(dtype=torch.float32)
