"""Decode LTX-2's latents to frames, in tiles and on several ranks if needed.

The base class `MultiRankDecoder` manages the ranks. Its own base class, `VideoDecoder`, writes the frames to a video file.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, cast

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.architectures.hf.vae_ranks import MultiRankDecoder, gather_tiles
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.architectures.ltx2.tiles import LATENT_SCALE, decode_each, decode_tiled, working_bytes
from aiprod_components.architectures.ltx2.vae import load_vae
from aiprod_components.calls import DecodeVideo
from aiprod_components.stages.base import Progress
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.stages.vae_memory import memory_budget_of
from aiprod_components.stages.video_file import Pixels, in_bytes
from aiprod_components.tensors import Latents


class LTX2VAEDecoder(MultiRankDecoder):
    """The VAE decoder stage. Each rank has a `TileDecoder`, which holds a VAE. `self._local` is this process's `TileDecoder`."""

    def __init__(self, family: LTX2Family, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """Load the VAE. With `ranks`, other processes decode some of the tiles."""
        super().__init__(family, partial(TileDecoder, family), device=device, ranks=ranks)
        self._normalization = Normalization.of_video(family, device=device)
        self._dtype = family.dtype
        self._tiling = family.options.tiling
        # The memory budget decides the size of the tiles. The option `reference` asks for the same frames as diffusers
        # makes, bit for bit. That needs tiles of a fixed size, so there is then no budget.
        self._budget = None if family.options.reference else memory_budget_of(family, device)
        self._rank_count = 1 if ranks is None else ranks.count

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time.

        A long video consists of several overlapping clips. Progress is reported after each clip.
        """
        for number, clip in enumerate(call.clips, start=1):
            repeated = call.overlap if number > 1 else 0  # frames that overlap the previous clip, and are dropped
            latents = self._normalization.denormalize(cast(Latents, clip).video.to(self._device, self._dtype))
            latents = latents.to(self._local.vae.dtype)
            for part in decode_tiled(self._decode, latents, tiling=self._tiling, budget=self._budget, ranks=self._rank_count):
                yield from in_bytes(part[:, :, repeated:])  # converts the frames to uint8
                repeated = max(repeated - part.shape[2], 0)
            progress.advance(number, len(call.clips))

    def decoding_bytes(self, call: DecodeVideo) -> float:
        """Estimate the working memory that decoding the longest clip takes."""
        frames, height, width = max(cast(Latents, clip).video.shape[2:] for clip in call.clips)
        dtype = self._local.vae.dtype
        return working_bytes(
            (frames, height, width), LATENT_SCALE, dtype=dtype, tiling=self._tiling, budget=self._budget, ranks=self._rank_count
        )

    def _decode(self, tiles: list[Tensor]) -> Iterable[Tensor]:
        if self._ranks is None or len(tiles) == 1:
            return decode_each(self._local.vae, tiles)
        return self._call_ranks("decode_shard", tiles)


class TileDecoder:
    """The VAE on one rank."""

    def __init__(self, family: LTX2Family, device: torch.device) -> None:
        self.vae: Any = load_vae(family, "vae_decoder", device=device)

    def share(self, group: dist.ProcessGroup) -> None:
        """Join the process group whose ranks divide the tiles."""
        self._group = group

    def decode_shard(self, tiles: list[Tensor]) -> list[Tensor]:
        """Decode this rank's tiles, which are all of one size. Rank 0 returns those of all ranks."""
        rank = self._group.rank()
        ranks = self._group.size()
        own = list(decode_each(self.vae, tiles[rank::ranks]))
        return gather_tiles(own, [number % ranks for number in range(len(tiles))], like=tiles[0], group=self._group)
