"""Encode and decode audio with LTX-2's networks.

The audio VAE works on log-mel spectrograms, as in AudioLDM (Liu et al. 2023). They use windows of 1024 samples
and Slaney's mel scale. The sample rate, the hop length and the number of mel bands come from the VAE's config.

In the shapes, a waveform has N samples. Audio latents have A channels, L time steps and F frequency bins.
"""

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.media.mel import log_mel, mel_filters
from aiprod_components.stages.audio_decoder import BaseAudioDecoder
from aiprod_components.stages.audio_encoder import BaseAudioEncoder
from aiprod_components.tensors import Waveform
from aiprod_components.values import VideoShape

WINDOW = 1024  # samples per spectrogram window


class LTX2AudioEncoder(BaseAudioEncoder):
    """The audio encoder stage: turns stereo samples into a log-mel spectrogram, and encodes that with the audio VAE."""

    def __init__(self, family: LTX2Family, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._hop = int(self._vae.config.mel_hop_length)  # samples from one spectrogram frame to the next
        self._filters = mel_filters(rate=self._rate, window=WINDOW, bands=int(self._vae.config.mel_bins)).to(device)

    def _seconds_of(self, video: VideoShape) -> float:
        """Return how many seconds of audio are needed for a video's audio latents."""
        min_samples = WINDOW // 2 + 1  # the spectrogram pads by reflecting half a window, which needs this many
        return max(self._frames_of(video) * self._hop, min_samples) / self._rate

    def _encode(self, samples: Float[Tensor, "2 N"], video: VideoShape) -> Float[Tensor, "1 A L F"]:
        frames = self._frames_of(video)
        spectrogram = log_mel(samples, window=WINDOW, hop=self._hop, filters=self._filters)[:, :frames]
        return self._vae.encode(spectrogram[None].to(self._vae.dtype)).latent_dist.mode().float().cpu()

    def _frames_of(self, video: VideoShape) -> int:
        """Return how many spectrogram frames a video's audio latents decode to."""
        # `_rate` is in samples per second, and `audio_rate` is in latents per second.
        frames_per_latent = round(self._rate / self._hop / self._grid.audio_rate)
        # The first latent is an exception: it decodes to a single frame.
        return (self._grid.audio_tokens_of(video) - 1) * frames_per_latent + 1


class LTX2AudioDecoder(BaseAudioDecoder):
    """The audio decoder stage: the audio VAE decodes latents to a spectrogram, and the vocoder turns that into a waveform."""

    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        spectrogram = self._vae.decode(audio.to(self._device, self._vae.dtype), return_dict=False)[0]
        samples = self._vocoder(spectrogram.float()).float().cpu()
        return Waveform(samples, int(self._vocoder.config.output_sampling_rate))
