"""Encode and decode sound with the networks of AIPROD v2."""

from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import EncodeSound
from aiprod_components.stages.audio_decoder import SoundDecoder
from aiprod_components.stages.audio_encoder import SoundEncoder, read_samples
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Waveform


class AudioEncoder(SoundEncoder):
    def _encode(self, call: EncodeSound, progress: Progress) -> Float[Tensor, "1 A L F"]:
        config = self._vae.config
        seconds = self._grid.audio_tokens_of(call.video) / config.latent_rate
        samples = read_samples(call, rate=config.sample_rate, start=call.start, seconds=seconds, progress=progress)
        return self._vae.encode(self._vae.spectrogram(samples[None].to(self._device))).cpu()


class AudioDecoder(SoundDecoder):
    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        return Waveform(self._vocoder(self._vae.decode(audio.to(self._device))).cpu(), self._vocoder.config.sample_rate)
