"""Spread the VAE decoding of one video over several GPUs (ranks), by cutting the video into tiles.

Each rank decodes some tiles and sends them to rank 0, which blends them just as a single process would.
"""

from collections.abc import Sequence

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.families.base import Family
from aiprod_components.stages.distributed.rank_group import Factory, RankHolder, Ranks
from aiprod_components.stages.distributed.rank_votes import vote_ready
from aiprod_components.stages.vae_decoder import VideoDecoder


class MultiRankDecoder(VideoDecoder, RankHolder):
    """The base class of decoder stages that can span several ranks.

    `factory` is called on each rank, and builds the object that holds that rank's VAE. If `ranks` is None, the stage
    runs in this process alone.
    """

    def __init__(self, family: Family, factory: Factory, *, device: torch.device, ranks: Ranks | None) -> None:
        super().__init__(family, device=device)
        self._build_on_ranks(factory, ranks, device=device)  # builds the object on every rank; this process's is `self._local`


def gather_tiles(own: Sequence[Tensor], owners: Sequence[int], *, like: Tensor, group: dist.ProcessGroup) -> list[Tensor]:
    """Send every rank's tiles to rank 0. Return all tiles on rank 0, and an empty list on the other ranks.

    `owners[i]` is the rank that has decoded tile i. `own` has the tiles that this rank has decoded, in the same order.
    Every tile has the same number of dimensions, dtype and device as the tensor `like`.
    """
    # First share the tiles' shapes, so that rank 0 can allocate the tiles. Each rank fills in its own rows of `shapes`,
    # and `all_reduce` sums them. Before each exchange, `vote_ready` waits for all ranks. It raises on every rank if one
    # has failed, for example by running out of memory.
    rank = group.rank()
    shapes = torch.zeros(len(owners), like.ndim, dtype=torch.int64)
    own_numbers = [number for number, owner in enumerate(owners) if owner == rank]
    for number, tile in zip(own_numbers, own, strict=True):
        shapes[number] = torch.tensor(tile.shape)
    vote_ready(group)
    dist.all_reduce(shapes, group=group)
    if rank > 0:
        tiles = [tile.contiguous() for tile in own]
        vote_ready(group)
        _exchange([dist.P2POp(dist.isend, tile, 0, group) for tile in tiles])
        return []
    own_tiles = iter(own)
    tiles = [next(own_tiles) if owner == 0 else like.new_empty(shape) for owner, shape in zip(owners, shapes.tolist(), strict=True)]
    vote_ready(group)
    _exchange([dist.P2POp(dist.irecv, tile, owner, group) for owner, tile in zip(owners, tiles, strict=True) if owner != 0])
    return tiles


def _exchange(transfers: list[dist.P2POp]) -> None:
    """Run the transfers as one batch, which uses the NCCL communicator that the process group already has.

    For separate transfers, NCCL would create more communicators. They take GPU memory just when the least is free.
    """
    for work in dist.batch_isend_irecv(transfers) if transfers else ():
        work.wait()
