"""Decode LTX-2's latents into an encoded video."""

from collections.abc import Iterator
from typing import cast

import torch

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.architectures.ltx2.tiles import decode_tiled
from aiprod_components.calls import DecodeVideo
from aiprod_components.stages.base import Progress
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import Pixels, in_bytes
from aiprod_components.tensors import Latents


class LTX2VAEDecoder(VideoDecoder):
    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._normalization = Normalization.of_video(family, device=device)
        self._dtype, self._tiling = family.dtype, family.options.tiling

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time. Progress counts clips."""
        for number, clip in enumerate(call.clips, start=1):
            repeated = call.overlap if number > 1 else 0  # frames that the clip before has already shown
            latents = self._normalization.denormalize(cast(Latents, clip).video.to(self._device, self._dtype))
            for part in decode_tiled(self._vae, latents.to(self._vae.dtype), tiling=self._tiling):
                yield from in_bytes(part[:, :, repeated:])
                repeated = max(repeated - part.shape[2], 0)
            progress.advance(number, len(call.clips))
