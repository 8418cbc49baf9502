"""Distil the VAE's decoder into a tiny one, which learns to decode the same frames from slightly noised latents (MSE + L1)."""

from typing import Literal

import torch
import torch.nn.functional as F
from torch import Tensor

from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.sources import Pixels, Source
from aiprod_components.architectures import make_family
from aiprod_components.families.model_file import FAMILY
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.tiny_decoder import TinyDecoder, read_tiny_decoder, write_tiny_decoder
from aiprod_components.models.tiny_decoder_file import TINY_DECODER_FILE, TinyDecoderConfig

GREY = 0.5  # initial bias of the output layer, so that an untrained decoder gives mid-grey frames


class TinyDecoderRecipe(BaseRecipe):
    """Configures the tiny decoder's training."""

    component: Literal["tiny_decoder"]
    model: TinyDecoderConfig
    start_from: Literal["tiny_decoder"] | None = None
    l1_weight: float
    # Max standard deviation of the noise added to latents, since generated latents differ a little from encoded ones.
    noise: float


class TinyDecoderObjective(Objective[TinyDecoderRecipe, TinyDecoder]):
    """Trains the tiny decoder to match the frozen VAE's decoder."""

    def __init__(self, recipe: TinyDecoderRecipe, workspace: Workspace, source: Source[Pixels]) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.set_model(TinyDecoder(recipe.model), None)  # None: load no weights here; `prepare` initializes them
        self.vae = load_model(VideoVAE, VideoVAEConfig, workspace.weights / "vae").to(self.device)

    def prepare(self) -> None:
        """Initialize the weights. With `start_from`, load the workspace's existing tiny decoder. Otherwise, start with grey frames."""
        if self.recipe.start_from is not None:
            # The workspace's folder of weights holds an AIPROD v2 model (`FAMILY`).
            latent_format = make_family(FAMILY, weights=str(self.workspace.weights)).tiny_decoder_format
            assert latent_format is not None
            self.model.load_state_dict(read_tiny_decoder(self.workspace.weights / TINY_DECODER_FILE, latent_format).state_dict())
            return
        assert self.model.leave.bias is not None  # `leave` is the output layer
        self.model.leave.bias.fill_(GREY)

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        latents = self._encoded(self.source.draw(step, rng))
        noise = torch.randn(latents.shape, generator=torch.Generator().manual_seed(step)).to(latents)
        return self._errors(latents + rng.uniform(0, self.recipe.noise) * noise)

    def held_out(self) -> dict[str, Tensor]:
        errors = mean_metrics(self._errors(self._encoded(pixels)) for pixels in self.source.held_out())
        return {"held_out": errors["loss"]} if errors else {}

    def finish(self) -> None:
        write_tiny_decoder(self.model, self.workspace.output / TINY_DECODER_FILE)

    @torch.no_grad()
    def _encoded(self, pixels: Pixels) -> Tensor:
        return self.vae.encode(to_unit(pixels).to(self.device))

    def _errors(self, latents: Tensor) -> dict[str, Tensor]:
        with torch.no_grad():
            wanted = self.vae.decode(latents).float()
        made = self.model(latents).float()
        mse = F.mse_loss(made, wanted)
        l1 = F.l1_loss(made, wanted)
        return {"loss": mse + self.recipe.l1_weight * l1, "mse": mse, "l1": l1}
