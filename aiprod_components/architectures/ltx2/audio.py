"""Encode and decode audio with LTX-2's networks.

The audio VAE encodes log-mel spectrograms as in AudioLDM (Liu et al. 2023): windows of 1024 samples, Slaney's mel scale, and the sample
rate, hop and number of bands from the VAE's config.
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
        self._hop = int(self._vae.config.mel_hop_length)
        self._filters = mel_filters(rate=self._rate, window=WINDOW, bands=int(self._vae.config.mel_bins)).to(device)

    def _seconds_of(self, video: VideoShape) -> float:
        """Return how many seconds of audio are needed for a video's audio latents."""
        shortest = WINDOW // 2 + 1  # shorter audio cannot be padded by reflection
        return max(self._frames_of(video) * self._hop, shortest) / self._rate

    def _encode(self, samples: Float[Tensor, "2 N"], video: VideoShape) -> Float[Tensor, "1 A L F"]:
        frames = self._frames_of(video)
        spectrogram = log_mel(samples, window=WINDOW, hop=self._hop, filters=self._filters)[:, :frames]
        return self._vae.encode(spectrogram[None].to(self._vae.dtype)).latent_dist.mode().float().cpu()

    def _frames_of(self, video: VideoShape) -> int:
        """Return how many spectrogram frames a video's audio latents decode to. The first latent is a single frame."""
        compression = round(self._rate / self._hop / self._grid.audio_rate)
        return (self._grid.audio_tokens_of(video) - 1) * compression + 1


class LTX2AudioDecoder(BaseAudioDecoder):
    """The audio decoder stage: the audio VAE decodes latents to a spectrogram, and the vocoder turns that into a waveform."""

    def _decode(self, audio: Float[Tensor, "1 A L F"]) -> Waveform:
        spectrogram = self._vae.decode(audio.to(self._device, self._vae.dtype), return_dict=False)[0]
        samples = self._vocoder(spectrogram.float()).float().cpu()
        return Waveform(samples, int(self._vocoder.config.output_sampling_rate))
