"""Define the audio VAE, which encodes stereo log-mel spectrograms as latents and decodes them again.

Convolutions run over time only, and the mel bands of both stereo channels are their input channels. Convolving over the bands
would treat a pattern alike at every pitch, but a sound that is shifted in pitch is a different sound.

Each latent covers `AudioVAEConfig.compression` frames of the spectrogram.
"""

import torch
import torch.nn.functional as F
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.media.mel import log_mel, mel_filters
from aiprod_components.models.configs import AudioVAEConfig

STEREO_CHANNELS = 2
# These normalize log-mel values, which lie between -11.5 (silence) and 0.
LOG_MEL_MEAN = -8.0
LOG_MEL_SCALE = 3.0


class ResidualBlock(nn.Module):
    """Two convolutions over time, with a skip connection.

    The norm is over channels only, not over time. So an excerpt is encoded as it would be within the whole audio.
    """

    def __init__(self, width: int) -> None:
        super().__init__()
        self.norm = nn.LayerNorm(width)
        self.conv1 = nn.Conv1d(width, width, 3, padding=1)
        self.conv2 = nn.Conv1d(width, width, 3, padding=1)
        nn.init.zeros_(self.conv2.weight)

    def forward(self, x: Float[Tensor, "B W T"]) -> Float[Tensor, "B W T"]:
        # W is the width (the number of channels). LayerNorm needs W as the last dimension, hence the two transposes.
        return x + self.conv2(F.silu(self.conv1(F.silu(self.norm(x.transpose(1, 2)).transpose(1, 2)))))


class AudioVAE(nn.Module):
    """Encodes spectrograms as latents, and decodes them. In shapes, A is the latent channels and L the number of latents."""

    mean: Tensor
    std: Tensor

    def __init__(self, config: AudioVAEConfig) -> None:
        super().__init__()
        self.config = config
        width = config.width
        stereo_bands = STEREO_CHANNELS * config.bands
        encoder: list[nn.Module] = [nn.Conv1d(stereo_bands, width, 3, padding=1), ResidualBlock(width)]
        decoder: list[nn.Module] = [nn.Conv1d(config.latent_channels, width, 3, padding=1), ResidualBlock(width), ResidualBlock(width)]
        for _ in range(config.halvings):  # the encoder halves the number of frames, and the decoder doubles it
            encoder += [nn.Conv1d(width, width, 4, stride=2, padding=1), ResidualBlock(width)]
            decoder += [nn.ConvTranspose1d(width, width, 4, stride=2, padding=1), ResidualBlock(width)]
        # The encoder outputs a mean and a log variance for each latent channel.
        self.encoder = nn.Sequential(*encoder, nn.SiLU(), nn.Conv1d(width, 2 * config.latent_channels, 3, padding=1))
        self.decoder = nn.Sequential(*decoder, nn.SiLU(), nn.Conv1d(width, stereo_bands, 3, padding=1))
        # Statistics of the latents per channel, measured after training: diffusion needs them at a standard deviation of 1.
        self.register_buffer("mean", torch.zeros(config.latent_channels))
        self.register_buffer("std", torch.ones(config.latent_channels))

    def spectrogram(self, samples: Float[Tensor, "B 2 N"]) -> Float[Tensor, "B 2 T bands"]:
        """Return the log-mel spectrogram of audio, without the last frame, which begins where the audio has ended."""
        config = self.config
        filters = mel_filters(rate=config.sample_rate, window=config.window, bands=config.bands).to(samples.device)
        return log_mel(samples, window=config.window, hop=config.hop, filters=filters)[:, :, :-1]

    def posterior(self, spectrogram: Float[Tensor, "B 2 T bands"]) -> tuple[Float[Tensor, "B A L"], Float[Tensor, "B A L"]]:
        """Return mean and log variance. The number of frames is a multiple of the compression."""
        frames = rearrange((spectrogram - LOG_MEL_MEAN) / LOG_MEL_SCALE, "b stereo t bands -> b (stereo bands) t")
        mu, logvar = self.encoder(frames).chunk(2, dim=1)
        return mu, logvar.clamp(-12, 4)

    def reconstruct(self, latents: Float[Tensor, "B A L"]) -> Float[Tensor, "B 2 T bands"]:
        return (
            rearrange(self.decoder(latents), "b (stereo bands) t -> b stereo t bands", stereo=STEREO_CHANNELS) * LOG_MEL_SCALE
            + LOG_MEL_MEAN
        )

    def encode(self, spectrogram: Float[Tensor, "B 2 T bands"]) -> Float[Tensor, "B A L 1"]:
        """Return normalized latents."""
        mu, _ = self.posterior(spectrogram)
        return ((mu - self._per_channel(self.mean)) / self._per_channel(self.std)).unsqueeze(-1)

    def decode(self, latents: Float[Tensor, "B A L 1"]) -> Float[Tensor, "B 2 T bands"]:
        return self.reconstruct(latents.squeeze(-1) * self._per_channel(self.std) + self._per_channel(self.mean))

    def _per_channel(self, statistic: Tensor) -> Tensor:
        return repeat(statistic, "a -> 1 a 1")
