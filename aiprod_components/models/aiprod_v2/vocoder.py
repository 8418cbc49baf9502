"""Define the vocoder, which turns a log-mel spectrogram into a waveform.

A small network predicts the STFT magnitudes from the mel bands. The phases are not learned. They are first guessed, by
advancing the phase of each spectral peak from frame to frame at that peak's frequency. A few iterations of the
Griffin-Lim algorithm (1984), with the momentum of Perraudin et al. (2013), then make neighbouring frames consistent.
"""

import math

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.models.aiprod_v2.audio_vae import LOG_MEL_MEAN, LOG_MEL_SCALE, ResidualBlock
from aiprod_components.models.configs import VocoderConfig

GRIFFIN_LIM_ITERATIONS = 12
GRIFFIN_LIM_MOMENTUM = 0.9
MIN_LOG_MAGNITUDE = -9.0  # the lowest log magnitude that the network predicts usefully; anything below is silence


class Vocoder(nn.Module):
    """Turns log-mel spectrograms into waveforms.

    Shapes: T spectrogram frames; N audio samples; `bins` STFT frequencies; `stereo` audio channels; C is B * stereo.
    """

    def __init__(self, config: VocoderConfig) -> None:
        super().__init__()
        self.config = config
        blocks = (ResidualBlock(config.width) for _ in range(config.blocks))
        # The layers map the mel bands to the `window // 2 + 1` bins of the STFT.
        self.layers = nn.Sequential(
            nn.Conv1d(config.bands, config.width, 5, padding=2), *blocks, nn.Conv1d(config.width, config.window // 2 + 1, 1)
        )

    def magnitudes(self, spectrogram: Float[Tensor, "B T bands"]) -> Float[Tensor, "B bins T"]:
        """Return the logarithm of each frequency's magnitude."""
        normalized = (spectrogram.transpose(1, 2) - LOG_MEL_MEAN) / LOG_MEL_SCALE
        # With the offset, an output of 0 lies halfway between silence and a log magnitude of 0.
        return self.layers(normalized) + MIN_LOG_MAGNITUDE / 2

    def forward(self, spectrogram: Float[Tensor, "B stereo T bands"]) -> Float[Tensor, "B stereo N"]:
        """Return the waveform, which has `config.hop` samples for each frame of the spectrogram."""
        log_magnitudes = self.magnitudes(rearrange(spectrogram, "b stereo t bands -> (b stereo) t bands").float())
        # Repeat the last frame: the inverse STFT needs T + 1 frames to return T * hop samples.
        log_magnitudes = F.pad(log_magnitudes, (0, 1), mode="replicate")
        audio = self._audio(torch.where(log_magnitudes > MIN_LOG_MAGNITUDE, log_magnitudes.exp(), 0.0))
        return rearrange(audio, "(b stereo) n -> b stereo n", stereo=spectrogram.shape[1]).clamp(-1, 1)

    def _audio(self, magnitudes: Float[Tensor, "C bins T"]) -> Float[Tensor, "C N"]:
        """Find phases for the STFT magnitudes with Griffin-Lim, and return the waveform."""
        hop = self.config.hop
        window = self.config.window
        hann = torch.hann_window(window, device=magnitudes.device)
        length = hop * (magnitudes.shape[2] - 1)
        # `turn` is the angle by which the phase of bin 1 advances from one frame to the next.
        spectrum = torch.polar(magnitudes, phases(magnitudes, turn=2 * math.pi * hop / window))
        previous = torch.zeros_like(spectrum)
        for _ in range(GRIFFIN_LIM_ITERATIONS):
            audio = torch.istft(spectrum, window, hop, window=hann, length=length)
            rebuilt = torch.stft(audio, window, hop, window=hann, pad_mode="reflect", return_complex=True)
            extrapolated = rebuilt + GRIFFIN_LIM_MOMENTUM * (rebuilt - previous)
            spectrum = magnitudes * extrapolated / extrapolated.abs().clamp(min=1e-8)  # take only the new phases
            previous = rebuilt
        return torch.istft(spectrum, window, hop, window=hann, length=length)


def phases(magnitudes: Float[Tensor, "C bins T"], *, turn: float) -> Float[Tensor, "C bins T"]:
    """Guess the STFT's phases: each bin's phase advances at the frequency of the nearest peak in its frame.

    `turn` is the phase advance between two frames at the frequency of bin 1. Neighbouring bins get opposite signs,
    because the window is centred.
    """
    height = magnitudes.clamp(min=1e-7).log()
    below, above = (F.pad(height, (0, 0, 1, 1), mode="replicate")[:, start : start + height.shape[1]] for start in (0, 2))
    is_peak = (height >= below) & (height > above)
    bins = torch.arange(height.shape[1], device=height.device, dtype=height.dtype)[None, :, None].expand_as(height)
    # A parabola through three bins has its top at the peak's true frequency.
    exact = bins + (0.5 * (below - above) / (below - 2 * height + above).clamp(max=-1e-6)).clamp(-0.5, 0.5)
    far = torch.full_like(bins, -1e9)
    lower = torch.cummax(torch.where(is_peak, bins, far), dim=1).values
    upper = -torch.cummax(torch.where(is_peak, -bins, far).flip(1), dim=1).values.flip(1)
    nearest = torch.where(bins - lower <= upper - bins, lower, upper).clamp(0, height.shape[1] - 1).long()
    turned = turn * exact.gather(1, nearest)
    return torch.cumsum((turned + turned.roll(1, dims=2)) / 2, dim=2) + math.pi * bins
