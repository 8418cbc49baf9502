"""Decode audio latents into a waveform, with the audio VAE and the vocoder.

In the shapes of audio latents, A is the number of channels, L the length in time, and F the number of frequency bins.
"""

import hashlib
from typing import Any, cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import DecodeAudio, DecodeAudioFile
from aiprod_components.families.base import Family
from aiprod_components.media.output.encode import encode_audio
from aiprod_components.stages.base import Progress, UnfinishedResult, finish_in_this_thread
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import AudioLatents, Latents, Waveform
from aiprod_components.values import AUDIO_TYPES, Video


class BaseAudioDecoder:
    """The audio decoder stage. Each architecture with audio subclasses it and implements `_decode`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._vae: Any = load_shared(family, "audio_decoder", "audio_vae", device=device)
        self._vocoder: Any = load_shared(family, "audio_decoder", "vocoder", device=device)
        self._device = device

    def run(self, call: DecodeAudio | DecodeAudioFile, progress: Progress) -> Waveform | Video:
        return finish_in_this_thread(self.compute(call, progress))

    @torch.inference_mode()
    def compute(self, call: DecodeAudio | DecodeAudioFile, progress: Progress) -> Waveform | UnfinishedResult[Video]:
        """Decode the audio on the device.

        `DecodeAudio` asks for the waveform. `DecodeAudioFile` asks for an audio file, whose encoding needs no GPU.
        So the encoding is left to a CPU thread, by returning an `UnfinishedResult`.
        """
        audio = self._decode(_audio_of(call))
        progress.advance(1, 1)
        if not isinstance(call, DecodeAudioFile):
            return audio
        rate = audio.sample_rate
        # The arguments are the result's pieces (here only one), the function that finishes it, and the pieces' size.
        return UnfinishedResult([audio.samples], lambda pieces: _make_audio_file(Waveform(next(pieces), rate), call), audio.samples.nbytes)

    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        raise NotImplementedError


def _audio_of(call: DecodeAudio | DecodeAudioFile) -> Float[Tensor, "1 A L F"]:
    """Return the latents to decode. For a long video, concatenate the audio latents of its chunks (`call.clips`).

    A chunk may begin by repeating the end of the previous chunk, and those repeated latents are dropped.
    If the chunks were decoded separately, each would begin and end as if in silence, which is heard as clicks.
    """
    if isinstance(call, DecodeAudioFile):
        return cast(AudioLatents, call.audio).audio
    chunks = [cast(Tensor, cast(Latents, chunk).audio) for chunk in call.clips]
    # `call.heard` has a number for each chunk: how many of its first latents are repeated.
    return torch.cat([chunk[:, :, repeated:] for chunk, repeated in zip(chunks, call.heard, strict=True)], dim=2)


def _make_audio_file(audio: Waveform, call: DecodeAudioFile) -> Video:
    """Trim the audio, or pad it with silence, to the length of `call.video`, and encode it as a file.

    The class `Video` holds audio files too. Its digest is the hash of the samples, not of the encoded file.
    """
    length = round(call.video.seconds * audio.sample_rate)
    samples = audio.samples[:, :, :length]
    fitted = torch.nn.functional.pad(samples, (0, length - samples.shape[2]))
    digest = hashlib.sha256(fitted.contiguous().numpy().tobytes()).hexdigest()
    data = encode_audio(Waveform(fitted, audio.sample_rate), container=call.container)
    return Video(data, call.video, digest, AUDIO_TYPES[call.container])
