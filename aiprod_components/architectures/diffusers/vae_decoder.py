"""Decode latents with a diffusers model's own VAE, in tiles and on several ranks if needed, and yield the frames piece by piece.

A tile is a rectangle of the frame that is decoded by itself, to save GPU memory. There are two ways to cut tiles.

Chosen tiles are the normal way: `vae_tiles.py` chooses them to fit a memory budget. They are decoded in rounds, with one
tile per rank in each round. Frames are yielded during the last round, as soon as they are complete.

Fixed tiles are those that diffusers' VAE cuts and blends itself, for example with the option `reference: true`. To divide
them among ranks, the VAE's `decode` runs twice, each time with a stand-in for the VAE's decoder network:

1. On every rank, the stand-in decodes and stores this rank's tiles. It returns only one pixel per tile to the VAE, whose
   result is discarded.
2. On rank 0, the stand-in returns the stored tiles of all ranks. So the VAE blends exactly what it would have blended alone.
"""

import copy
import math
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from inspect import signature
from itertools import islice
from typing import Any, cast

import torch
import torch.distributed as dist
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.diffusers.vae_tiles import VAES, Window, can_stay_untiled, choose_mosaic, vae_kind_of, working_bytes
from aiprod_components.architectures.diffusers.wan_decoder import WanDecoder, stream_frames
from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.architectures.hf.preview import normalize
from aiprod_components.architectures.hf.vae_ranks import MultiRankDecoder, gather_tiles
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import CPU
from aiprod_components.devices.vae_memory import NO_BUDGET, MemoryBudget
from aiprod_components.errors import ConfigError, UnavailableError
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.stages.base import Progress
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.stages.vae_memory import memory_budget_of
from aiprod_components.stages.video_file import Pixels, in_bytes
from aiprod_components.tensors import TensorTree
from aiprod_components.values import VideoShape

# The option `tiling` works through the memory budget. A budget of zero always needs tiles, and an infinite budget never does.
FORCED_BUDGETS = {
    "always": NO_BUDGET,
    "never": MemoryBudget(math.inf, math.inf),
}
# The class names of the VAEs that several ranks can decode together. These VAEs decode each tile independently, and
# call their decoder network in the way that the stand-in (`_OwnTiles`) expects.
MULTI_RANK_VAES = {name for name, _ in VAES}


class DiffusersVAEDecoder(MultiRankDecoder):
    """The VAE decoder stage. `self._local`, which the base class sets, is the `TiledVAE` that holds this process's VAE."""

    def __init__(self, family: DiffusersFamily, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """Load the VAE. With `ranks`, other processes decode some of the tiles. Raises ConfigError if this VAE cannot do that."""
        # Each entry of `family.parts` is a pair: the library and the class name of a network.
        if ranks is not None and (vae_class := family.parts["vae"][1]) not in MULTI_RANK_VAES:
            raise ConfigError(f"ranks cannot share the tiles of {vae_class}, the VAE of {family.name}; leave placement_group_bundles out")
        super().__init__(family, partial(TiledVAE, family), device=device, ranks=ranks)
        self._tiling = family.options.tiling
        self._rank_count = 1 if ranks is None else ranks.count
        self._budget = FORCED_BUDGETS.get(self._tiling) or memory_budget_of(family, device)
        # Fixed tiles are used in three cases:
        # - The option `reference` is set.
        # - The VAE's memory use is unknown (`vae_kind_of` returns None), so we cannot choose tiles for a budget.
        # - `tiling` is "always", and the VAE cannot decode one latent frame at a time (`streams`).
        can_choose = not family.options.reference and vae_kind_of(self._local.vae) is not None
        self._has_fixed_tiles = not can_choose or (self._tiling == "always" and not self._local.streams)

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time."""
        (clip,) = call.clips  # the latents; a call for these models has exactly one clip
        decode = self._decode_fixed if self._has_fixed_tiles else self._decode_chosen
        for decoded in decode(cast(TensorTree, clip), call.video, progress):
            # Keep only the last `num_frames` frames. With an even number of latent frames, CogVideoX returns too many:
            # it decodes the first latent frame to four frames instead of one.
            yield from in_bytes(decoded[:, :, -call.video.num_frames :])  # converts to uint8

    def normalized(self, clip: object) -> Float[Tensor, "1 C T h w"]:
        """Return a clip's normalized latents, for the tiny decoder. The pipeline had denormalized them for the full VAE."""
        # A clip holds the (args, kwargs) for the VAE's `decode`. The first argument is the latents.
        (latents, *_), _ = cast(TensorTree, clip).open(CPU)
        return normalize(self._local.vae, latents)

    def decoding_bytes(self, call: DecodeVideo) -> float | None:
        vae = self._local.vae
        if vae_kind_of(vae) is None:
            return None
        budget = self._budget
        if self._has_fixed_tiles:
            budget = FORCED_BUDGETS["always" if self._is_tiled(call.video) else "never"]
        (latents, *_), _ = cast(TensorTree, call.clips[0]).open(CPU)
        return working_bytes(vae, latents, call.video, budget=budget, ranks=self._rank_count)

    def _is_tiled(self, video: VideoShape) -> bool:
        """Return whether a video gets fixed tiles, or stays whole."""
        return self._tiling == "always" or (self._tiling == "auto" and not can_stay_untiled(self._local.vae, video))

    def _decode_fixed(self, clip: TensorTree, video: VideoShape, progress: Progress) -> Iterator[Tensor]:
        tiled = self._is_tiled(video)
        yield self._call_ranks("decode_shard", clip) if tiled and self._ranks is not None else self._local.decode(clip, tiled=tiled)
        progress.advance(1, 1)

    def _decode_chosen(self, clip: TensorTree, video: VideoShape, progress: Progress) -> Iterator[Tensor]:
        (latents, *_), _ = clip.open(CPU)
        mosaic = choose_mosaic(self._local.vae, latents, video, budget=self._budget, ranks=self._rank_count)
        pieces = latents.shape[2] if self._local.streams else 1
        rounds = range(0, len(mosaic.windows), self._rank_count)
        blended: dict[int, Tensor] = {}
        for number, first in enumerate(rounds):
            with self._decoding(clip, mosaic.windows[first : first + self._rank_count]) as next_tiles:
                for piece in range(pieces):
                    blended[piece] = mosaic.add(blended.get(piece), next_tiles(), first=first)
                    if first == rounds[-1]:
                        yield blended.pop(piece)
                    progress.advance(number * pieces + piece + 1, len(rounds) * pieces)

    @contextmanager
    def _decoding(self, clip: TensorTree, windows: Sequence[Window]) -> Iterator[Callable[[], list[Tensor]]]:
        """Give a function that returns the next frames of each of these tiles."""
        if len(windows) == 1:
            with closing(self._local.stream(clip, windows[0])) as stream:
                yield lambda: [next(stream)]
            return
        self._call_ranks("begin_round", clip, windows)
        try:
            yield partial(self._call_ranks, "next_tiles", len(windows))
        finally:
            with suppress(UnavailableError):  # ranks that have ended hold nothing
                self._call_ranks("end_round")


class TiledVAE:
    """A family's VAE on one rank. Frames have values from about -1 to 1. One that `streams` decodes a latent frame at a time."""

    def __init__(self, family: DiffusersFamily, device: torch.device) -> None:
        network = StageNetwork(family, "vae_decoder", "vae")
        self.vae: Any = load_once(network, partial(_load_vae, family, device), device=device)
        self.streams = isinstance(self.vae.decoder, WanDecoder)
        self._device = device
        self._round: Iterator[Tensor] = iter(())

    @torch.inference_mode()
    def stream(self, latents: TensorTree, window: Window) -> Generator[Float[Tensor, "1 C t H W"]]:
        """Yield the frames of one tile."""
        (whole, *args), kwargs = latents.open(self._device)
        tile = whole[..., window[0], window[1]]
        if tile.shape != whole.shape:
            tile = tile.contiguous()  # on every rank: kernels choose their order of summation by the order in memory
        if self.streams:
            yield from stream_frames(self.vae, tile)
        else:
            decoded = copy.copy(self.vae).decode(tile, *args, **kwargs)[0]  # a copy, since some keep their caches after an error
            yield decoded if decoded.ndim == 5 else decoded.unsqueeze(2)

    def begin_round(self, latents: TensorTree, windows: Sequence[Window]) -> None:
        """Take the tile with this rank's number, if there is one."""
        rank = self._group.rank()
        self._round = self.stream(latents, windows[rank]) if rank < len(windows) else iter(())

    def next_tiles(self, count: int) -> list[Tensor]:
        """Decode the next frames of this rank's tile. Rank 0 returns those of all `count` tiles."""
        own = list(islice(self._round, 1))
        like = own[0] if own else torch.empty(0, 0, 0, 0, 0)
        return gather_tiles(own, range(count), like=like, group=self._group)

    def end_round(self) -> None:
        """Free what the decoder keeps between frames."""
        self._round = iter(())

    def share(self, group: dist.ProcessGroup) -> None:
        self._group = group

    @torch.inference_mode()
    def decode(self, latents: TensorTree, *, tiled: bool, decoder: Callable[..., Any] | None = None) -> Float[Tensor, "1 C T H W"]:
        """Decode in this process. `decoder` stands in for the VAE's own network."""
        vae = copy.copy(self.vae)
        if tiled:
            vae.enable_tiling()
        if decoder is not None:
            vars(vae)["decoder"] = copy.copy(vae.decoder)  # assigning it would also replace the original's
            vae.decoder.forward = decoder
        args, kwargs = latents.open(self._device)
        decoded = vae.decode(*args, **kwargs)[0]
        return decoded if decoded.ndim == 5 else decoded.unsqueeze(2)

    @torch.inference_mode()
    def decode_shard(self, latents: TensorTree) -> Float[Tensor, "1 C T H W"] | None:
        """Decode this rank's tiles. Rank 0 returns the frames."""
        own = _OwnTiles(self.vae.decoder, rank=self._group.rank(), ranks=self._group.size())
        self.decode(latents, tiled=True, decoder=own)
        tiles = gather_tiles(own.made, own.owners, like=own.pixel, group=self._group)
        if not tiles:
            return None
        own.made.clear()  # so that the VAE can free each piece when it has used it
        return self.decode(latents, tiled=True, decoder=lambda *_, **__: (tiles.pop(0), None) if own.returns_cache else tiles.pop(0))


def _load_vae(family: DiffusersFamily, device: torch.device) -> Any:
    vae = load_part(family, "vae")
    if family.parts["vae"][1] == WAN_VAE and vae_kind_of(vae) is not None and not family.options.reference:
        is_wide = device.type == "cpu" or family.options.precision == "float32"
        vae.decoder = WanDecoder(vae.decoder, torch.float32 if is_wide else torch.float16)
        del vae.encoder
    return vae.to(device)


class _OwnTiles:
    """Stands in for a decoder network, and gives each tile to the rank that has least to do so far.

    Causal decoders are called for a few frames of a tile at a time, with a cache of the frames before. Those calls stay on one rank.
    """

    def __init__(self, decoder: Any, *, rank: int, ranks: int) -> None:
        self.made: list[Tensor] = []
        self.owners: list[int] = []  # of each call
        self.returns_cache = "conv_cache" in signature(decoder.forward).parameters
        self._decoder = decoder
        self._rank = rank
        self._work = [0] * ranks
        self._features: object = None

    def __call__(self, tile: Tensor, *args: Any, **kwargs: Any) -> Any:
        features = kwargs.get("feat_cache")  # Wan's cache, which is another list for each tile
        continues = kwargs.get("conv_cache") is not None or (features is not None and features is self._features)
        self._features = features
        owner = self.owners[-1] if continues else self._work.index(min(self._work))
        self.owners.append(owner)
        self._work[owner] += tile.numel()
        cache: Any = {}
        if owner == self._rank:
            made = self._decoder(tile, *args, **kwargs)
            made, cache = made if self.returns_cache else (made, None)
            self.made.append(made)
        self.pixel = tile.new_zeros(1, 12, *[1] * (tile.ndim - 2))  # Wan 2.2 5B unfolds 12 channels into 2 x 2 pixels
        return (self.pixel, cache) if self.returns_cache else self.pixel
