"""Encode images, reference videos and the last frames of clips as latents."""

from typing import cast

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.calls import (
    EncodeDecodedTail,
    EncodeFlow,
    EncodeFootage,
    EncodeFrames,
    EncodeMoved,
    EncodePicture,
    EncodeTail,
    EncodeTracks,
)
from aiprod_components.families.base import Family
from aiprod_components.media.frames import to_unit
from aiprod_components.media.pictures import as_picture, read_picture
from aiprod_components.media.technical_check import cells_of
from aiprod_components.models.tiling import decode_last, encode_stream, tiling_in
from aiprod_components.models.video_vae import VideoVAE
from aiprod_components.room import NO_ROOM
from aiprod_components.stages.base import Progress
from aiprod_components.stages.reference import read_frames
from aiprod_components.stages.vae_room import room_of
from aiprod_components.tensors import DecodedClip, Latents

_Call = EncodePicture | EncodeFootage | EncodeTracks | EncodeFlow | EncodeMoved | EncodeFrames | EncodeTail | EncodeDecodedTail


class VAEEncoder:
    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae = cast(VideoVAE, family.load("vae")).to(device)
        self._room = NO_ROOM if cast(BackboneOptions, family.options).reference else room_of(family, device)
        self._family, self._grid, self._device = family, family.grid, device

    @torch.inference_mode()
    def run(self, call: _Call, progress: Progress) -> Latents:
        seen = None
        if isinstance(call, EncodePicture):
            pixels = torch.from_numpy(read_picture(as_picture(call.picture), height=call.height, width=call.width))
            latents, seen = self._encode(pixels), cells_of(pixels[0])[0]
        elif isinstance(call, EncodeTail):
            latents = self._tail(call)
        elif isinstance(call, EncodeDecodedTail):
            latents = self._compress(cast(DecodedClip, call.clip).tail.to(self._device))
        else:
            latents = self._encode(read_frames(call, progress, family=self._family, device=self._device))
        progress.advance(1, 1)
        return Latents(latents.cpu(), picture=seen)

    def _tail(self, call: EncodeTail) -> Tensor:
        """Decode the last frames of a clip, and encode them as a clip of their own."""
        latents = cast(Latents, call.latents).video.to(self._device)
        count, tiling = self._grid.frames_in(call.latent_frames), tiling_in(self._room, self._vae, latents.shape[3], latents.shape[4])
        return self._compress(decode_last(self._vae, latents, count=count, tiling=tiling))

    def _encode(self, pixels: UInt8[Tensor, "1 T H W 3"]) -> Tensor:
        return self._compress(to_unit(pixels).to(self._device))

    def _compress(self, frames: Float[Tensor, "1 3 T H W"]) -> Tensor:
        tiling = tiling_in(self._room, self._vae, frames.shape[3] // self._grid.space, frames.shape[4] // self._grid.space)
        return torch.cat(list(encode_stream(self._vae, frames, tiling=tiling)), dim=2)
