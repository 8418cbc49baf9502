"""Encode the result of an audio-only request as a file."""

import hashlib

import torch

from aiprod_components.calls import DecodeSound
from aiprod_components.media.output.encode import encode_audio
from aiprod_components.tensors import Waveform
from aiprod_components.values import AUDIO_TYPES, Video


def make_audio_file(audio: Waveform, call: DecodeSound) -> Video:
    """Trim the audio, or pad it with silence, to the length of `call.video`, and encode it. The digest is that of the samples."""
    length = round(call.video.seconds * audio.sample_rate)
    samples = audio.samples[:, :, :length]
    fitted = torch.nn.functional.pad(samples, (0, length - samples.shape[2]))
    digest = hashlib.sha256(fitted.contiguous().numpy().tobytes()).hexdigest()
    data = encode_audio(Waveform(fitted, audio.sample_rate), container=call.container)
    return Video(data, call.video, digest, AUDIO_TYPES[call.container])
