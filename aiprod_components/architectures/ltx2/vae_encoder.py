"""Encode images, reference videos and the last frames of clips as LTX-2's latents.

LTX-2 was trained on images with the artifacts of video compression. So an input image is first "compressed": it is
encoded with a video codec, and decoded again.
"""

from dataclasses import dataclass
from fractions import Fraction
from functools import partial
from typing import Any, cast

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.architectures.ltx2.tiles import LATENT_SCALE, PIXEL_SCALE, decode_each, decode_tiled, encode_tiled, working_bytes
from aiprod_components.architectures.ltx2.vae import load_vae
from aiprod_components.calls import FLOAT32_BYTES, EncodeImage, EncodeTail
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.image_cache import ImageCache
from aiprod_components.media.images import as_image, guess_pixels, read_whole_image
from aiprod_components.media.output.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.stages.reference import FramesCall, PreparedFrames, apply_estimators, count_frame_bytes, prepare_frames, video_of
from aiprod_components.stages.vae_memory import memory_budget_of
from aiprod_components.tensors import Latents


@dataclass(frozen=True)
class PreparedImage:
    """A compressed image for a call with antialiasing. The image already has the size that the call asks for."""

    pixels: UInt8[Tensor, "1 H W 3"]


@dataclass(frozen=True)
class UnresizedImage:
    """A compressed image for a call without antialiasing. The image still has to be resized to `height` x `width`.

    PyTorch does that resizing, and its rounding depends on the number of threads. So the resizing must happen in the
    stage's compute thread (in `run`), and not in a host thread (in `prepare`). It takes little time there.
    """

    pixels: Float[Tensor, "h w 3"]  # values from 0 to 255
    height: int
    width: int


# What `prepare` returns. `EncodeTail`, the call that encodes a clip's last frames, reads no file and is returned unchanged.
_Prepared = PreparedImage | UnresizedImage | PreparedFrames | EncodeTail
_Call = EncodeImage | FramesCall | _Prepared


class LTX2VAEEncoder:
    """The VAE encoder stage: `prepare` reads a call's media on the host, and `run` encodes them on the device."""

    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        from diffusers.pipelines.ltx2.utils import apply_image_conditioning_crf

        # This function compresses an image. It is imported now, because `prepare` may run in several threads at once.
        self._apply_crf = apply_image_conditioning_crf
        self._vae: Any = load_vae(family, "vae_encoder", device=device)
        self._normalization = Normalization.of_video(family, device=device)
        self._family = family
        self._device = device
        self._tiling = family.options.tiling
        # The memory budget decides the size of the tiles. The family's option `reference` asks for the same output as
        # diffusers. Then there is no budget, and the tiles have a fixed size.
        self._budget = None if family.options.reference else memory_budget_of(family, device)
        self._images = ImageCache()

    def prepared_bytes(self, call: _Call) -> int:
        """Estimate the RAM that `prepare` takes. An image is held in RGB twice: whole in FP32, and resized as uint8."""
        if isinstance(call, EncodeImage):
            return 3 * (FLOAT32_BYTES * guess_pixels(call.picture) + call.height * call.width)
        return count_frame_bytes(call) if isinstance(call, FramesCall) else 0

    def working_bytes(self, call: Any) -> float:
        """Estimate the working memory on the device. `EncodeTail` decodes its clip first, so its input is latents."""
        _, frames, height, width = self._family.grid.shape_of(video_of(call))
        unit = LATENT_SCALE if isinstance(call, EncodeTail) else PIXEL_SCALE
        return working_bytes((frames, height, width), unit, dtype=self._vae.dtype, tiling=self._tiling, budget=self._budget)

    def prepare(self, call: _Call, progress: Progress) -> _Prepared:
        if isinstance(call, EncodeImage):
            return self._prepare_image(call)
        return prepare_frames(call, progress, family=self._family) if isinstance(call, FramesCall) else call

    @torch.inference_mode()
    def run(self, call: _Call, progress: Progress) -> Latents:
        seen = None
        match prepared := self.prepare(call, progress):
            case PreparedImage():
                frames = rearrange(prepared.pixels, "t h w c -> 1 c t h w")
                seen = cells_of(prepared.pixels)[0]
            case UnresizedImage():
                resized = _resize_and_crop(prepared.pixels, height=prepared.height, width=prepared.width)
                frames = resized.to(self._device, self._vae.dtype)
                seen = cells_of(to_bytes(resized * 0.5 + 0.5)[0])[0]
            case PreparedFrames():
                pixels = apply_estimators(prepared, progress, family=self._family, device=self._device)
                frames = rearrange(pixels, "b t h w c -> b c t h w")
            case EncodeTail():
                frames = self._tail(prepared)
        latents = encode_tiled(self._vae, frames, tiling=self._tiling, budget=self._budget, watch=lambda: progress.advance(0, 1))
        progress.advance(1, 1)
        return Latents(self._normalization.normalize(latents.float()).cpu(), picture=seen)

    def _prepare_image(self, call: EncodeImage) -> PreparedImage | UnresizedImage:
        aspect = Fraction(call.width, call.height) if call.antialias else None
        pixels = self._images.get((as_image(call.picture).digest, aspect), partial(self._compress, call))
        if not call.antialias:
            return UnresizedImage(torch.from_numpy(np.ascontiguousarray(pixels)).float(), call.height, call.width)
        resized = Image.fromarray(pixels).resize((call.width, call.height), Image.Resampling.BILINEAR)
        return PreparedImage(torch.from_numpy(np.array(resized))[None])

    def _compress(self, call: EncodeImage) -> UInt8[np.ndarray, "h w 3"]:
        """Read an image and compress it like LTX-2's training images. An image with a side of one pixel stays uncompressed.

        With `antialias`, an image of another aspect ratio is cropped first, so that it gives the same result as its
        crop.
        """
        pixels = read_whole_image(as_image(call.picture))
        if call.antialias:
            pixels = _crop(pixels, height=call.height, width=call.width)
        if min(pixels.shape[:2]) == 1:
            return pixels
        return self._apply_crf(pixels, self._family.version.image_crf)

    def _tail(self, call: EncodeTail) -> Float[Tensor, "1 3 T H W"]:
        """Decode the whole clip, because the decoder is causal, and return its last frames."""
        latents = self._normalization.denormalize(cast(Latents, call.latents).video.to(self._device)).to(self._vae.dtype)
        frames = torch.cat(list(decode_tiled(partial(decode_each, self._vae), latents, tiling=self._tiling, budget=self._budget)), dim=2)
        return frames[:, :, -self._family.grid.frames_in(call.latent_frames) :].clamp(-1, 1)


def _crop(pixels: UInt8[np.ndarray, "h w 3"], *, height: int, width: int) -> UInt8[np.ndarray, "H W 3"]:
    """Cut out the largest centre with the aspect of width x height."""
    rows, columns = pixels.shape[:2]
    high = min(rows, max(round(columns * height / width), 1))
    wide = min(columns, max(round(rows * width / height), 1))
    top, left = (rows - high) // 2, (columns - wide) // 2
    return pixels[top : top + high, left : left + wide]


def _resize_and_crop(pixels: Float[Tensor, "h w 3"], *, height: int, width: int) -> Float[Tensor, "1 3 1 H W"]:
    """Resize an image without antialiasing until it covers the frame, and cut out its centre."""
    scale = max(height / pixels.shape[0], width / pixels.shape[1])
    size = (int(np.ceil(pixels.shape[0] * scale)), int(np.ceil(pixels.shape[1] * scale)))
    channels = rearrange(pixels, "h w c -> 1 c h w")
    resized = F.interpolate(channels, size=size, mode="bilinear", align_corners=False)
    top, left = (size[0] - height) // 2, (size[1] - width) // 2
    return rearrange(resized[:, :, top : top + height, left : left + width] / 127.5 - 1.0, "b c h w -> b c 1 h w")
