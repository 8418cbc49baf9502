"""Decode latents with a model's own VAE, and encode the frames piece by piece.

Ranks share the tiles that the VAE itself cuts. Its `decode` runs twice, each time with a stand-in for its decoder network:

    on every rank    the stand-in decodes this rank's tiles and keeps them; all that the VAE gets to blend is a pixel for each tile
    on rank 0        the stand-in plays back the tiles of all ranks, so the VAE blends what it would have blended alone
"""

import copy
from collections.abc import Callable, Iterator
from functools import partial
from inspect import signature
from typing import Any, cast

import torch
import torch.distributed as dist
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.hf.vae_ranks import SharedDecoder, gather_tiles
from aiprod_components.calls import DecodeVideo
from aiprod_components.errors import ConfigError
from aiprod_components.stages.base import Progress
from aiprod_components.stages.rank_group import Ranks
from aiprod_components.stages.video_file import Pixels, in_bytes
from aiprod_components.tensors import TensorTree

WHOLE_FRAME = 480 * 832  # pixels, of the largest video that is decoded in one piece with `tiling: auto`
WHOLE = 81 * WHOLE_FRAME
BY_FRAMES = "AutoencoderKLWan"  # it decodes four frames at a time, so a short video takes as much memory as a long one
# The VAEs whose tiles are known to be independent of each other, and whose decoders are called as `_OwnTiles` expects.
SHARED = tuple(
    f"AutoencoderKL{name}" for name in ("", "Flux2", "Wan", "QwenImage", "HunyuanVideo", "HunyuanVideo15", "LTXVideo", "CogVideoX", "Mochi")
)


class DiffusersVAEDecoder(SharedDecoder):
    def __init__(self, family: DiffusersFamily, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """With `ranks`, other processes decode a share of the tiles. Raises ConfigError when the family's VAE cannot."""
        if ranks is not None and (kind := family.parts["vae"][1]) not in SHARED:
            raise ConfigError(f"ranks cannot share the tiles of {kind}, the VAE of {family.name}; leave placement_group_bundles out")
        super().__init__(family, partial(TiledVAE, family), device=device, ranks=ranks)
        self._tiling, self._is_by_frames = family.options.tiling, family.parts["vae"][1] == BY_FRAMES

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time."""
        (clip,) = call.clips
        video = call.video
        is_large = video.pixels > WHOLE or (self._is_by_frames and video.num_frames > 1 and video.height * video.width > WHOLE_FRAME)
        tiled = self._tiling == "always" or (self._tiling == "auto" and is_large)
        if tiled and self._ranks is not None:
            decoded = self._ranks.call("decode_share", clip)
        else:
            decoded = self._local.decode(cast(TensorTree, clip), tiled=tiled)
        # From an even number of latent frames, CogVideoX makes four frames of the first, which stands for one.
        yield from in_bytes(decoded[:, :, -call.video.num_frames :])
        progress.advance(1, 1)


class TiledVAE:
    """A family's VAE on one rank. Frames have values from about -1 to 1."""

    def __init__(self, family: DiffusersFamily, device: torch.device) -> None:
        self._vae: Any = load_part(family, "vae").to(device)
        self._device = device

    def share(self, group: dist.ProcessGroup) -> None:
        self._group = group

    @torch.inference_mode()
    def decode(self, latents: TensorTree, *, tiled: bool, decoder: Callable[..., Any] | None = None) -> Float[Tensor, "1 C T H W"]:
        """Decode in this process. `decoder` stands in for the VAE's own network."""
        vae = copy.copy(self._vae)
        if tiled:
            vae.enable_tiling()
        if decoder is not None:
            vars(vae)["decoder"] = copy.copy(vae.decoder)  # assigning it would also replace the original's
            vae.decoder.forward = decoder
        args, kwargs = latents.open(self._device)
        decoded = vae.decode(*args, **kwargs)[0]
        return decoded if decoded.ndim == 5 else decoded.unsqueeze(2)

    @torch.inference_mode()
    def decode_share(self, latents: TensorTree) -> Float[Tensor, "1 C T H W"] | None:
        """Decode this rank's tiles. Rank 0 returns the frames."""
        own = _OwnTiles(self._vae.decoder, rank=self._group.rank(), ranks=self._group.size())
        self.decode(latents, tiled=True, decoder=own)
        tiles = gather_tiles(own.made, own.owners, like=own.pixel, group=self._group)
        if not tiles:
            return None
        own.made.clear()  # so that the VAE can free each piece when it has used it
        return self.decode(latents, tiled=True, decoder=lambda *_, **__: (tiles.pop(0), None) if own.returns_cache else tiles.pop(0))


class _OwnTiles:
    """Stands in for a decoder network, and gives each tile to the rank that has least to do so far.

    Causal decoders are called for a few frames of a tile at a time, with a cache of the frames before. Those calls stay on one rank.
    """

    def __init__(self, decoder: Any, *, rank: int, ranks: int) -> None:
        self.made: list[Tensor] = []
        self.owners: list[int] = []  # of each call
        self.returns_cache = "conv_cache" in signature(decoder.forward).parameters
        self._decoder, self._rank, self._work = decoder, rank, [0] * ranks
        self._features: object = None

    def __call__(self, tile: Tensor, *args: Any, **kwargs: Any) -> Any:
        features = kwargs.get("feat_cache")  # Wan's cache, which is another list for each tile
        continues = kwargs.get("conv_cache") is not None or (features is not None and features is self._features)
        self._features, owner = features, self.owners[-1] if continues else self._work.index(min(self._work))
        self.owners.append(owner)
        self._work[owner] += tile.numel()
        cache: Any = {}
        if owner == self._rank:
            made = self._decoder(tile, *args, **kwargs)
            made, cache = made if self.returns_cache else (made, None)
            self.made.append(made)
        self.pixel = tile.new_zeros(1, 12, *[1] * (tile.ndim - 2))  # Wan 2.2 5B unfolds 12 channels into 2 x 2 pixels
        return (self.pixel, cache) if self.returns_cache else self.pixel
