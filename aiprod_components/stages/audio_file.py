"""Encode sound without a video."""

import hashlib

import torch

from aiprod_components.calls import DecodeSound
from aiprod_components.media.output.encode import encode_sound
from aiprod_components.tensors import Waveform
from aiprod_components.values import SOUND_TYPES, Video


def make_sound_file(sound: Waveform, call: DecodeSound) -> Video:
    """Cut the sound, or pad it with silence, to the length of `call.video`, and encode it. The digest is that of the samples."""
    length = round(call.video.seconds * sound.sample_rate)
    samples = sound.samples[:, :, :length]
    fitted = torch.nn.functional.pad(samples, (0, length - samples.shape[2]))
    digest = hashlib.sha256(fitted.contiguous().numpy().tobytes()).hexdigest()
    data = encode_sound(Waveform(fitted, sound.sample_rate), container=call.container)
    return Video(data, call.video, digest, SOUND_TYPES[call.container])
