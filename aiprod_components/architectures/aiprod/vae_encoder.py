"""Encode images, reference videos and the last frames of clips to latents with the VAE of AIPROD v2."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Shaped, UInt8
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.calls import (
    EncodeDecodedTail,
    EncodeImage,
    EncodeTail,
)
from aiprod_components.devices.vae_memory import NO_BUDGET
from aiprod_components.families.base import Family
from aiprod_components.media.frames import to_unit
from aiprod_components.media.image_cache import ImageCache
from aiprod_components.media.images import as_image, guess_pixels, read_whole_image
from aiprod_components.media.output.technical_check import cells_of
from aiprod_components.media.readers.image_decoder import fit_image
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.tiling import choose_tiling, decode_last, encode_stream, working_bytes
from aiprod_components.stages.base import Progress
from aiprod_components.stages.reference import FramesCall, PreparedFrames, apply_estimators, count_frame_bytes, prepare_frames, video_of
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.stages.vae_memory import memory_budget_of
from aiprod_components.tensors import DecodedClip, Latents


@dataclass(frozen=True)
class PreparedImage:
    """An input image that has been read, cropped and resized on the host."""

    pixels: UInt8[Tensor, "1 1 H W 3"]


# What `prepare` returns. A "tail" is the last frames of a clip, which are encoded as the start of the next clip.
# The two calls that encode a tail read no file, so `prepare` returns them unchanged.
_Prepared = PreparedImage | PreparedFrames | EncodeTail | EncodeDecodedTail
_Call = EncodeImage | FramesCall | _Prepared  # `run` accepts a call either before or after `prepare`


class VAEEncoder:
    """The VAE encoder stage: `prepare` reads a call's media on the host, and `run` encodes them on the device."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae = cast(VideoVAE, load_shared(family, "vae_encoder", "vae", device=device))
        # The memory budget decides the size of the VAE's tiles. The family's option `reference` asks for the plain,
        # unoptimized computation. Then the budget is NO_BUDGET, which selects the same small tiles on every device.
        self._budget = NO_BUDGET if cast(BackboneOptions, family.options).reference else memory_budget_of(family, device)
        self._family = family
        self._grid = family.grid
        self._device = device
        self._images = ImageCache()

    def prepared_bytes(self, call: _Call) -> int:
        """Estimate the RAM that `prepare` takes. An image is held twice in RGB: at its original size, and resized."""
        if isinstance(call, EncodeImage):
            return 3 * (guess_pixels(call.picture) + call.height * call.width)
        return count_frame_bytes(call) if isinstance(call, FramesCall) else 0

    def working_bytes(self, call: Any) -> float:
        """Estimate the working memory that encoding takes on the device."""
        latent_size = self._grid.shape_of(video_of(call))[1:]  # frames, height and width, without the channels
        return working_bytes(self._budget, self._vae, latent_size)

    def prepare(self, call: _Call, progress: Progress) -> _Prepared:
        if isinstance(call, EncodeImage):
            image = as_image(call.picture)
            original = self._images.get(image.digest, partial(read_whole_image, image))
            fitted = fit_image(Image.fromarray(original), height=call.height, width=call.width)
            return PreparedImage(torch.from_numpy(np.array(fitted)[None, None]))
        return prepare_frames(call, progress, family=self._family) if isinstance(call, FramesCall) else call

    @torch.inference_mode()
    def run(self, call: _Call, progress: Progress) -> Latents:
        colour_grid = None  # a coarse summary of an input image, which the quality check compares with the video's first frame
        match prepared := self.prepare(call, progress):
            case PreparedImage():
                latents = self._encode(prepared.pixels, watch=lambda: None)
                colour_grid = cells_of(prepared.pixels[0])[0]
            case PreparedFrames():
                pixels = apply_estimators(prepared, progress, family=self._family, device=self._device)
                latents = self._encode(pixels, watch=lambda: progress.advance(0, 1))
            case EncodeTail():
                latents = self._tail(prepared)
            case EncodeDecodedTail():
                latents = self._compress(cast(DecodedClip, prepared.clip).tail.to(self._device))
        progress.advance(1, 1)
        return Latents(latents.cpu(), picture=colour_grid)

    def _tail(self, call: EncodeTail) -> Tensor:
        """Decode the last frames of a clip, and encode them as a clip of their own."""
        latents = cast(Latents, call.latents).video.to(self._device)
        count = self._grid.frames_in(call.latent_frames)
        tiling = choose_tiling(self._budget, self._vae, latents.shape[3], latents.shape[4])
        return self._compress(decode_last(self._vae, latents, count=count, tiling=tiling))

    def _encode(self, pixels: UInt8[Tensor, "1 T H W 3"], *, watch: Callable[[], None]) -> Tensor:
        """Encode frames that are in RAM. Each chunk is copied to the device as bytes, after a call of `watch`."""

        def load(chunk: Tensor) -> Tensor:
            watch()
            return to_unit(rearrange(chunk, "b c t h w -> b t h w c").to(self._device))

        return self._compress(rearrange(pixels, "b t h w c -> b c t h w"), load)

    def _compress(self, frames: Shaped[Tensor, "1 3 T H W"], load: Callable[[Tensor], Tensor] = lambda chunk: chunk) -> Tensor:
        tiling = choose_tiling(self._budget, self._vae, frames.shape[3] // self._grid.space, frames.shape[4] // self._grid.space)
        return torch.cat(list(encode_stream(self._vae, frames, tiling=tiling, load=load)), dim=2)
