"""Decode the tiles of a video on several ranks. Each rank decodes some and sends them to rank 0, which blends them as one process would."""

from collections.abc import Sequence
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.families.base import Family
from aiprod_components.stages.rank_group import Factory, RankGroup, Ranks
from aiprod_components.stages.vae_decoder import VideoDecoder


class SharedDecoder(VideoDecoder):
    """A decoder whose VAE, in the object that `factory` makes, is on every rank."""

    def __init__(self, family: Family, factory: Factory, *, device: torch.device, ranks: Ranks | None) -> None:
        super().__init__(family, device=device)
        self._ranks = None if ranks is None else RankGroup(factory, ranks, device=device)
        self._local: Any = factory(device) if self._ranks is None else self._ranks.local

    @property
    def failure(self) -> str | None:
        return None if self._ranks is None else self._ranks.failure

    def close(self) -> None:
        if self._ranks is not None:
            self._ranks.close()


def gather_tiles(own: Sequence[Tensor], owners: Sequence[int], *, like: Tensor, group: dist.ProcessGroup) -> list[Tensor]:
    """Return all ranks' tiles on rank 0, and nothing on the others.

    `owners` has the rank of each tile, and `own` this rank's tiles in that order. All have the dimensions, dtype and device of `like`.
    """
    if group.rank() > 0:
        for tile in own:
            dist.send(torch.tensor(tile.shape, device=like.device), dst=0, group=group)
            dist.send(tile.contiguous(), dst=0, group=group)
        return []

    def receive(tensor: Tensor, owner: int) -> Tensor:
        dist.recv(tensor, src=owner, group=group)
        return tensor

    def tile_of(owner: int) -> Tensor:
        return receive(like.new_empty(receive(like.new_empty(like.ndim, dtype=torch.int64), owner).tolist()), owner)

    mine = iter(own)
    return [tile_of(owner) if owner else next(mine) for owner in owners]
