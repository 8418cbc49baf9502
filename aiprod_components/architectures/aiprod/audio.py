"""Encode audio to latents, and decode latents to a waveform, with the audio VAE and vocoder of AIPROD v2.

In the shapes, N counts audio samples. The latents have A channels, L time steps and F frequency bins.
"""

from jaxtyping import Float
from torch import Tensor

from aiprod_components.stages.audio_decoder import BaseAudioDecoder
from aiprod_components.stages.audio_encoder import BaseAudioEncoder
from aiprod_components.tensors import Waveform
from aiprod_components.values import VideoShape


class AudioEncoder(BaseAudioEncoder):
    """The audio encoder stage: turns stereo samples into a spectrogram, and encodes that with the audio VAE."""

    def _seconds_of(self, video: VideoShape) -> float:
        """Return the duration, in seconds, that the audio latents of a video cover."""
        latent_count = self._grid.audio_tokens_of(video)
        return latent_count / self._vae.config.latent_rate  # the rate is in latents per second

    def _encode(self, samples: Float[Tensor, "2 N"], video: VideoShape) -> Float[Tensor, "1 A L F"]:
        return self._vae.encode(self._vae.spectrogram(samples[None])).cpu()


class AudioDecoder(BaseAudioDecoder):
    """The audio decoder stage: the audio VAE decodes latents to a spectrogram, and the vocoder turns that into a waveform."""

    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        return Waveform(self._vocoder(self._vae.decode(audio.to(self._device))).cpu(), self._vocoder.config.sample_rate)
