"""latents -> the decoders' blocks -> frames and sound"""

from collections.abc import Iterator
from typing import cast

import torch
from einops import rearrange

from aiprod_components.architectures.modular.blocks import StageBlocks
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.networks import load_networks
from aiprod_components.calls import FLOAT, DecodeAudio, DecodeVideo
from aiprod_components.media.frames import to_bytes
from aiprod_components.stages.base import Progress
from aiprod_components.stages.frame_memory import to_host
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import CHUNK, Pixels
from aiprod_components.tensors import TensorTree, Waveform

COPIES = 3  # of the whole video in float32, while the block scales its pixels


class ModularVAEDecoder(VideoDecoder):
    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._blocks = StageBlocks(family, "vae_decoder", load_networks(family, "vae_decoder", device=device))

    def decoding_bytes(self, call: DecodeVideo) -> float:
        return COPIES * 3 * FLOAT * call.video.pixels

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        (clip,) = call.clips
        latents = cast(TensorTree, clip).open(self._device)
        frames = self._blocks.run(latents | {"output_type": "pt"})["videos"]
        for part in frames.split(CHUNK, dim=1):
            yield to_host(to_bytes(rearrange(part, "b t c h w -> b c t h w")))
        progress.advance(1, 1)


class ModularAudioDecoder:
    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        self._device = device
        self._blocks = StageBlocks(family, "audio_decoder", load_networks(family, "audio_decoder", device=device))

    def run(self, call: DecodeAudio, progress: Progress) -> Waveform:
        (clip,) = call.clips
        made = self._blocks.run(cast(TensorTree, clip).open(self._device))
        progress.advance(1, 1)
        return Waveform(made["audio"].cpu().contiguous(), made["sampling_rate"])
