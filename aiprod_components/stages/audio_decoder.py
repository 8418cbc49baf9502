"""Decode audio latents into sound."""

from typing import Any, cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import DecodeAudio, DecodeSound
from aiprod_components.families.base import Family
from aiprod_components.stages.audio_file import make_audio_file
from aiprod_components.stages.base import Progress, Unfinished, finish_here
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import AudioLatents, Latents, Waveform
from aiprod_components.values import Video


class BaseAudioDecoder:
    """Each architecture with sound has a subclass with `_decode`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae: Any = load_shared(family, "audio_decoder", "audio_vae", device=device)
        self._vocoder: Any = load_shared(family, "audio_decoder", "vocoder", device=device)
        self._device = device

    def run(self, call: DecodeAudio | DecodeSound, progress: Progress) -> Waveform | Video:
        return finish_here(self.compute(call, progress))

    @torch.inference_mode()
    def compute(self, call: DecodeAudio | DecodeSound, progress: Progress) -> Waveform | Unfinished[Video]:
        """Decode the sound. One without a video is still to be encoded."""
        audio = self._decode(_audio_of(call))
        progress.advance(1, 1)
        if not isinstance(call, DecodeSound):
            return audio
        rate = audio.sample_rate
        return Unfinished([audio.samples], lambda pieces: make_audio_file(Waveform(next(pieces), rate), call), audio.samples.nbytes)

    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        raise NotImplementedError


def _audio_of(call: DecodeAudio | DecodeSound) -> Float[Tensor, "1 A L F"]:
    """Return the latents to decode: those of consecutive clips as one, without what repeats the clip before.

    Each clip by itself would begin and end as if in silence, which is heard as clicks.
    """
    if isinstance(call, DecodeSound):
        return cast(AudioLatents, call.audio).audio
    clips = [cast(Tensor, cast(Latents, clip).audio) for clip in call.clips]
    return torch.cat([clip[:, :, repeated:] for clip, repeated in zip(clips, call.heard, strict=True)], dim=2)
