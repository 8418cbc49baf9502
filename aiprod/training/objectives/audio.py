"""Train the audio VAE and the vocoder."""

from typing import Literal

import torch
import torch.nn.functional as F
from jaxtyping import Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.sources import Source, Waveforms
from aiprod_components.media.mel import log_mel, mel_filters
from aiprod_components.models.aiprod_v2.audio_vae import AudioVAE
from aiprod_components.models.aiprod_v2.vocoder import MIN_LOG_MAGNITUDE, Vocoder
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.configs import AudioVAEConfig, VocoderConfig

MIN_DEVIATION = 1e-3  # floor on a latent channel's standard deviation, for channels that stay unused


class AudioVAERecipe(BaseRecipe):
    """Configures the training of the audio VAE."""

    component: Literal["audio_vae"]
    model: AudioVAEConfig
    start_from: Literal["audio_vae"] | None = None  # start from the existing audio VAE, instead of random weights
    # Only with `start_from`: the weight of a loss that keeps the latents close to the initial VAE's latents.
    # Other networks were trained on those latents, and still have to understand the new ones.
    kept: float = Field(default=0.0, ge=0)
    kl_weight: float
    # The number of batches on which the latents' mean and standard deviation are measured after training.
    statistics_batches: PositiveInt = 16


class VocoderRecipe(BaseRecipe):
    """Configures the training of the vocoder."""

    component: Literal["vocoder"]
    model: VocoderConfig
    start_from: Literal["vocoder"] | None = None
    blur: float  # standard deviation of the noise added to input spectrograms, since generated ones are imperfect


class AudioVAEObjective(Objective[AudioVAERecipe, AudioVAE]):
    """Trains the audio VAE.

    In each batch, the first `new_rows` clips have kinds of audio that the initial VAE was not trained on. Their latents
    are free to change: the loss with the weight `recipe.kept` covers only the other clips, `known_rows`.
    """

    def __init__(self, recipe: AudioVAERecipe, workspace: Workspace, source: Source[Waveforms], *, new_rows: int = 0) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.known_rows = slice(new_rows, None)
        self.model = AudioVAE(recipe.model)
        self.initial_vae = None  # the VAE as it was before training, with `start_from`
        if recipe.start_from is not None:
            self.initial_vae = load_model(AudioVAE, AudioVAEConfig, workspace.weights / recipe.start_from).to(recipe.device)
            self.model.load_state_dict(self.initial_vae.state_dict())

    def loss(self, step: int) -> dict[str, Tensor]:
        return self._errors(self._spectrogram(self.source.draw(step, self.rng(step))), seed=step)

    def held_out(self) -> dict[str, Tensor]:
        errors = mean_metrics(self._errors(self._spectrogram(waveforms), seed=0) for waveforms in self.source.held_out())
        return {"held_out": errors["loss"]} if errors else {}

    def finish(self) -> None:
        """Store the statistics of the latents in the weights, then write them."""
        if self.initial_vae is None:
            numbers = range(self.recipe.batches, self.recipe.batches + self.recipe.statistics_batches)
            batches = (self._spectrogram(self.source.draw(number, self.rng(number))) for number in numbers)
            latents = torch.cat([self.model.posterior(batch)[0] for batch in batches])
            self.model.mean.copy_(latents.mean(dim=(0, 2)))
            self.model.std.copy_(latents.std(dim=(0, 2)).clamp(min=MIN_DEVIATION))
        super().finish()

    def _errors(self, spectrogram: Float[Tensor, "B 2 T bands"], *, seed: int) -> dict[str, Tensor]:
        mu, logvar = self.model.posterior(spectrogram)
        noise = torch.randn(mu.shape, generator=torch.Generator().manual_seed(seed)).to(mu.device)
        again = self.model.reconstruct(mu + noise * torch.exp(0.5 * logvar))
        l1 = F.l1_loss(again, spectrogram)
        mse = F.mse_loss(again, spectrogram)
        kl = -0.5 * torch.mean(1 + logvar - mu.square() - logvar.exp())
        loss = l1 + mse + self.recipe.kl_weight * kl
        if self.initial_vae is None:
            return {"loss": loss, "l1": l1, "mse": mse, "kl": kl}
        with torch.no_grad():
            wanted = self.initial_vae.posterior(spectrogram[self.known_rows])[0]
        moved = ((mu[self.known_rows] - wanted) / self.initial_vae.std[:, None]).square().mean()
        return {"loss": loss + self.recipe.kept * moved, "l1": l1, "mse": mse, "kl": kl, "moved": moved}

    def _spectrogram(self, waveforms: Waveforms) -> Float[Tensor, "B 2 T bands"]:
        return self.model.spectrogram(waveforms).to(self.device)


class VocoderObjective(Objective[VocoderRecipe, Vocoder]):
    def __init__(self, recipe: VocoderRecipe, workspace: Workspace, source: Source[Waveforms]) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.set_model(Vocoder(recipe.model), recipe.start_from)

    def loss(self, step: int) -> dict[str, Tensor]:
        return self._errors(self.source.draw(step, self.rng(step)), seed=step)

    def held_out(self) -> dict[str, Tensor]:
        errors = mean_metrics(self._errors(waveforms, seed=0) for waveforms in self.source.held_out())
        return {"held_out": errors["loss"]} if errors else {}

    def _errors(self, samples: Waveforms, *, seed: int) -> dict[str, Tensor]:
        config = self.recipe.model
        waveforms = samples.flatten(0, 1)
        filters = mel_filters(rate=config.sample_rate, window=config.window, bands=config.bands)
        spectrogram = log_mel(waveforms, window=config.window, hop=config.hop, filters=filters)
        window = torch.hann_window(config.window)
        wanted = torch.stft(waveforms, config.window, config.hop, window=window, pad_mode="reflect", return_complex=True).abs()
        noise = torch.randn(spectrogram.shape, generator=torch.Generator().manual_seed(seed))
        found = self.model.magnitudes((spectrogram + self.recipe.blur * noise).to(self.device))
        wanted = wanted.to(self.device).clamp(min=1e-7).log().clamp(min=MIN_LOG_MAGNITUDE)
        return {"loss": F.l1_loss(found, wanted), "linear": F.l1_loss(found.exp(), wanted.exp())}
