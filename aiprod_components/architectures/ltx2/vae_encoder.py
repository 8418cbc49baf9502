"""Encode images, reference videos and the last frames of clips as LTX-2's latents."""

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
from aiprod_components.architectures.ltx2.tiles import decode_each, decode_tiled, encode_tiled
from aiprod_components.calls import EncodeFlow, EncodeFootage, EncodeFrames, EncodeMoved, EncodePicture, EncodeTail, EncodeTracks
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.pictures import as_picture, read_whole_picture
from aiprod_components.media.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.stages.reference import read_frames
from aiprod_components.stages.vae_room import room_of
from aiprod_components.tensors import Latents

_Call = EncodePicture | EncodeFootage | EncodeTracks | EncodeFlow | EncodeMoved | EncodeFrames | EncodeTail


class LTX2VAEEncoder:
    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        self._vae: Any = family.load("vae").to(device)
        self._normalization = Normalization.of_video(family, device=device)
        self._family, self._device = family, device
        self._tiling = family.options.tiling
        self._room = None if family.options.reference else room_of(family, device)

    @torch.inference_mode()
    def run(self, call: _Call, progress: Progress) -> Latents:
        if isinstance(call, EncodePicture):
            frames = self._picture(call)
        elif isinstance(call, EncodeTail):
            frames = self._tail(call)
        else:
            frames = _unit(read_frames(call, progress, family=self._family, device=self._device))
        latents = encode_tiled(self._vae, frames.to(self._device, self._vae.dtype), tiling=self._tiling, room=self._room)
        progress.advance(1, 1)
        seen = cells_of(to_bytes(frames.cpu() * 0.5 + 0.5)[0])[0] if isinstance(call, EncodePicture) else None
        return Latents(self._normalization.normalize(latents.float()).cpu(), picture=seen)

    def _picture(self, call: EncodePicture) -> Float[Tensor, "1 3 1 H W"]:
        """Compress an image like those in training, then resize it. Images with a side of one pixel cannot be compressed.

        One of another aspect is cropped before, so that it gives what its crop would.
        """
        from diffusers.pipelines.ltx2.utils import apply_image_conditioning_crf

        pixels = read_whole_picture(as_picture(call.picture))
        if call.antialias:
            pixels = _crop(pixels, height=call.height, width=call.width)
        if min(pixels.shape[:2]) > 1:
            pixels = apply_image_conditioning_crf(pixels, self._family.version.picture_crf)
        if call.antialias:
            resized = Image.fromarray(pixels).resize((call.width, call.height), Image.Resampling.BILINEAR)
            return _unit(torch.from_numpy(np.array(resized))[None, None])
        return _resize_and_crop(pixels, height=call.height, width=call.width)

    def _tail(self, call: EncodeTail) -> Float[Tensor, "1 3 T H W"]:
        """Decode the whole clip, because the decoder is causal, and return its last frames."""
        latents = self._normalization.denormalize(cast(Latents, call.latents).video.to(self._device)).to(self._vae.dtype)
        frames = torch.cat(list(decode_tiled(partial(decode_each, self._vae), latents, tiling=self._tiling, room=self._room)), dim=2)
        return frames[:, :, -self._family.grid.frames_in(call.latent_frames) :].clamp(-1, 1)


def _unit(pixels: UInt8[Tensor, "1 T H W 3"]) -> Float[Tensor, "1 3 T H W"]:
    """Convert bytes to values from -1 to 1."""
    return 2.0 * (rearrange(pixels, "b t h w c -> b c t h w").float() / 255.0) - 1.0


def _crop(pixels: UInt8[np.ndarray, "h w 3"], *, height: int, width: int) -> UInt8[np.ndarray, "H W 3"]:
    """Cut out the largest centre with the aspect of width x height."""
    rows, columns = pixels.shape[:2]
    high, wide = min(rows, max(round(columns * height / width), 1)), min(columns, max(round(rows * width / height), 1))
    top, left = (rows - high) // 2, (columns - wide) // 2
    return pixels[top : top + high, left : left + wide]


def _resize_and_crop(pixels: UInt8[np.ndarray, "h w 3"], *, height: int, width: int) -> Float[Tensor, "1 3 1 H W"]:
    """Resize an image without antialiasing until it covers the frame, and cut out its centre."""
    scale = max(height / pixels.shape[0], width / pixels.shape[1])
    size = (int(np.ceil(pixels.shape[0] * scale)), int(np.ceil(pixels.shape[1] * scale)))
    channels = rearrange(torch.from_numpy(np.ascontiguousarray(pixels)).float(), "h w c -> 1 c h w")
    resized = F.interpolate(channels, size=size, mode="bilinear", align_corners=False)
    top, left = (size[0] - height) // 2, (size[1] - width) // 2
    return rearrange(resized[:, :, top : top + height, left : left + width] / 127.5 - 1.0, "b c h w -> b c 1 h w")
