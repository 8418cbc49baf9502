"""Define the audio encoder stage, which encodes uploaded audio as latents, or reads its samples to serve as a video's soundtrack."""

from dataclasses import dataclass
from functools import partial
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import WAVEFORM_BYTES_PER_SECOND, EncodeAudio, ReadAudio
from aiprod_components.families.base import Family
from aiprod_components.media.audio import OUTPUT_SAMPLE_RATE, read_audio
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import AudioLatents, Waveform
from aiprod_components.values import VideoShape


@dataclass(frozen=True)
class PreparedAudio:
    """A call, with the stereo samples that were read from its upload."""

    call: EncodeAudio | ReadAudio
    samples: Float[Tensor, "2 N"]


class BaseAudioEncoder:
    """The audio encoder stage. Each architecture with audio subclasses it and implements `_seconds_of` and `_encode`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae: Any = load_shared(family, "audio_encoder", "audio_vae", device=device)
        self._grid = family.grid
        self._device = device
        self._rate = int(self._vae.config.sample_rate)

    def prepared_bytes(self, call: EncodeAudio | ReadAudio) -> int:
        """Estimate the RAM that a prepared call needs: for its samples, and for the uploaded file, which the sandbox copies."""
        return int(call.video.seconds * WAVEFORM_BYTES_PER_SECOND) + len(call.sound.data)

    def prepare(self, call: EncodeAudio | ReadAudio, progress: Progress) -> PreparedAudio:
        """Decode the upload on the CPU, and pad it with silence if it is too short. Cancellation is checked after each block."""
        # Reporting progress (0 of 1 steps done) raises an error if the job has been cancelled.
        read = partial(read_audio, call.sound, watch=lambda: progress.advance(0, 1))
        if isinstance(call, ReadAudio):
            samples = read(sample_rate=OUTPUT_SAMPLE_RATE, start=0.0, seconds=call.video.seconds)
        else:
            samples = read(sample_rate=self._rate, start=call.start, seconds=self._seconds_of(call.video))
        return PreparedAudio(call, torch.from_numpy(samples))

    @torch.inference_mode()
    def run(self, call: EncodeAudio | ReadAudio | PreparedAudio, progress: Progress) -> AudioLatents | Waveform:
        """Return the latents for `EncodeAudio`, or the samples themselves for `ReadAudio`."""
        audio = call if isinstance(call, PreparedAudio) else self.prepare(call, progress)
        if isinstance(audio.call, ReadAudio):
            made = Waveform(audio.samples[None], OUTPUT_SAMPLE_RATE)
        else:
            made = AudioLatents(self._encode(audio.samples.to(self._device), audio.call.video))
        progress.advance(1, 1)
        return made

    def _seconds_of(self, video: VideoShape) -> float:
        """Return how many seconds of audio a video's audio latents cover."""
        raise NotImplementedError

    def _encode(self, samples: Float[Tensor, "2 N"], video: VideoShape) -> Float[Tensor, "1 A L F"]:
        raise NotImplementedError
