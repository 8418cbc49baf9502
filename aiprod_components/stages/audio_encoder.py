"""Encode uploaded sound as audio latents, or read it for the finished video."""

from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import EncodeSound, ReadSound
from aiprod_components.families.base import Family
from aiprod_components.media.sounds import read_sound
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import AudioLatents, Waveform

PLAYED_RATE = 48_000


class SoundEncoder:
    """Each architecture with sound has a subclass with `_encode`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae: Any = family.load("audio_vae").to(device)
        self._grid, self._device = family.grid, device

    @torch.inference_mode()
    def run(self, call: EncodeSound | ReadSound, progress: Progress) -> AudioLatents | Waveform:
        """Encode or read the sound. A cancelled call ends at the next chunk of the file."""
        if isinstance(call, ReadSound):
            samples = read_samples(call, rate=PLAYED_RATE, start=0.0, seconds=call.video.seconds, progress=progress)
            made = Waveform(samples[None], PLAYED_RATE)
        else:
            made = AudioLatents(self._encode(call, progress))
        progress.advance(1, 1)
        return made

    def _encode(self, call: EncodeSound, progress: Progress) -> Float[Tensor, "1 A L F"]:
        raise NotImplementedError


def read_samples(call: EncodeSound | ReadSound, *, rate: int, start: float, seconds: float, progress: Progress) -> Float[Tensor, "2 N"]:
    """Read the call's sound as stereo samples. Silence follows where it is shorter."""
    samples = read_sound(call.sound, sample_rate=rate, start=start, seconds=seconds, watch=lambda: progress.advance(0, 1))
    return torch.from_numpy(samples)
