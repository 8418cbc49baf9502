"""Encode the captions of a training batch as the input of a backbone, which is the network of the denoiser or the refiner."""

from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.models.aiprod_v2.backbone import Context
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, TextEncoderConfig, make_tokenizer
from aiprod_components.models.checkpoint import load_model
from aiprod_components.values import VideoShape

SHARED_NOISE_FRACTION = 0.5  # the noise that all tokens of a caption share, relative to each token's own


@dataclass(frozen=True)
class CaptionNoise:
    """Adds noise to a text encoder's frozen states, at most `strength` times as large as they are.

    A dataset's captions fill only a few directions of the states. The noise trains the layers to ignore the other directions,
    which a prompt in other words or in another language has too.
    """

    strength: float
    seed: int

    def apply(self, states: Float[Tensor, "B S H"]) -> Float[Tensor, "B S H"]:
        generator = torch.Generator().manual_seed(self.seed)
        own, shared = (torch.randn(part.shape, generator=generator) for part in (states, states[:, :1]))
        # Each caption has its own strength, so that nearly clean ones are trained too.
        strengths = self.strength * torch.rand(len(states), 1, 1, generator=generator)
        sizes = states.square().mean(dim=-1, keepdim=True).sqrt()
        return states + sizes * (strengths * (own + SHARED_NOISE_FRACTION * shared)).to(states)


class PromptEncoder(Protocol):
    """Encodes captions for a backbone.

    `trainable_layers` holds the text encoder's layers that are trained together with the backbone, or is None if the encoder is
    frozen.
    """

    @property
    def trainable_layers(self) -> nn.Module | None: ...

    def encode(self, texts: list[str], *, video: VideoShape, noise: CaptionNoise | None = None) -> Context:
        """Return the backbone's conditioning: the captions' embeddings, and the size and frame rate of `video`."""
        ...

    def write(self, folder: Path) -> None:
        """Save the text encoder, with its learnt layers, into `folder`."""
        ...


class FrozenPromptEncoder:
    """Runs a frozen text encoder on every batch, without caching, for captions that never repeat."""

    trainable_layers = None

    def __init__(self, weights: Path, *, device: torch.device) -> None:
        self._device = device
        self._encoder = load_model(TextEncoder, TextEncoderConfig, weights / "text_encoder").to(device)
        self._tokenize = make_tokenizer(self._encoder.config, beside=weights)  # a "./" path in the config starts at `weights`

    @torch.no_grad()
    def encode(self, texts: list[str], *, video: VideoShape, noise: CaptionNoise | None = None) -> Context:
        assert noise is None, "only cached states get noise"
        tokens = self._tokenize(texts).to(self._device)
        return context_of(self._encoder(tokens), tokens.mask, video=video)

    def write(self, folder: Path) -> None:
        pass  # nothing was learnt


def context_of(embeds: Tensor, mask: Tensor, *, video: VideoShape) -> Context:
    """Build the backbone's context: the prompt embeddings, their mask, and the video's height, width and frame rate."""
    size = torch.tensor([[video.height, video.width, video.frame_rate]], device=embeds.device).float()
    return Context(embeds, mask, size.expand(len(embeds), -1))
