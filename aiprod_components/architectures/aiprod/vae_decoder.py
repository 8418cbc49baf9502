"""Decode latents with the VAE of AIPROD v2, chunk by chunk."""

from collections.abc import Iterator
from typing import Any, cast

import torch

from aiprod_components.calls import DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.media.frames import to_bytes
from aiprod_components.models.tiling import count_chunks, decode_stream, fit_tiling
from aiprod_components.stages.base import Progress
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import Pixels
from aiprod_components.tensors import Latents


class VAEDecoder(VideoDecoder):
    def __init__(self, family: Family, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._vae: Any = family.load("vae").to(device)

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        clips = [cast(Latents, clip).video for clip in call.clips]
        tilings = [fit_tiling(clip.shape[3], clip.shape[4]) for clip in clips]
        total = sum(count_chunks(clip.shape[2], tiling=tiling) for clip, tiling in zip(clips, tilings, strict=True))
        done = 0
        for clip, tiling in zip(clips, tilings, strict=True):
            repeated = call.overlap if done else 0  # frames that the clip before has already shown
            for frames in decode_stream(self._vae, clip.to(self._device), tiling=tiling):
                yield to_bytes(frames[:, :, repeated:].cpu())
                repeated = max(repeated - frames.shape[2], 0)
                done += 1
                progress.advance(done, total)
