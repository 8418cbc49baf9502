"""Compare prompt embeddings by the outputs that a trained backbone's cross-attention layers compute from them.

The training of the text encoder (`text.py`) uses this as a loss, so that existing backbones still understand the new encoder.
A backbone is the network of a denoiser or refiner.

Shapes: B prompts; S and R tokens of the two embeddings that are compared; E channels of an embedding; L layers;
N recorded queries; W channels of the backbone; A values in one layer's flattened output.
"""

import random
from pathlib import Path

import torch
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips, scenes_from_seeds
from aiprod.training.miniature.objectives.clips import GRID, Captions, load_vae
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.prompts import FrozenPromptEncoder
from aiprod_components.diffusion.conditioning import add_noise
from aiprod_components.diffusion.positions import grid_positions
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, CrossAttention, HybridBackbone, tokens_of
from aiprod_components.models.checkpoint import load_model
from aiprod_components.values import VideoShape

VIDEO = VideoShape(33, 64, 64, FRAME_RATE)  # the backbone denoises clips of 33 frames at 64x64 pixels
NUM_CLIPS = 8  # attention queries are recorded from this many clips
NUM_QUERIES = 64  # each comparison samples this many of the recorded queries


class CrossAttentionProbe:
    """Holds a backbone's cross-attention layers, and the queries that those layers received while it denoised a few clips.

    The backbone is loaded from `weights / name`, where `name` is for example "denoiser".
    """

    def __init__(self, name: str, *, weights: Path, device: torch.device) -> None:
        self._backbone = load_model(HybridBackbone, BackboneConfig, weights / name).to(device)
        self._layers = [module for module in self._backbone.modules() if isinstance(module, CrossAttention)]
        self._queries = self._collect(weights, device)

    def distance(
        self,
        embeds: Float[Tensor, "B S E"],
        mask: Bool[Tensor, "B S"],
        target: Float[Tensor, "B R E"],
        target_mask: Bool[Tensor, "B R"],
        *,
        rng: random.Random,
    ) -> Float[Tensor, ""]:
        """Return the mean squared difference between a random layer's outputs for `embeds` and for `target`.

        The difference is divided by the variance of the target's outputs over the batch. So 0 is a perfect match, and 1 is
        no better than ignoring the caption and always giving the mean output.
        """
        layer, recorded = rng.choice(list(zip(self._layers, self._queries, strict=True)))
        queries = recorded[rng.sample(range(len(recorded)), NUM_QUERIES)].expand(len(embeds), -1, -1)
        # `self._backbone.text` is the linear layer that projects prompt embeddings to the backbone's width.
        with torch.no_grad():
            target_output = layer(queries, self._backbone.text(target), target_mask)
        variance = (target_output - target_output.mean(dim=0)).square().mean()
        return (layer(queries, self._backbone.text(embeds), mask) - target_output).square().mean() / variance.clamp(min=1e-6)

    @torch.no_grad()
    def read(self, embeds: Float[Tensor, "B S E"], mask: Bool[Tensor, "B S"], *, queries: int) -> Float[Tensor, "B L A"]:
        """Return each layer's output for a fixed sample of the recorded queries. `queries` is the size of that sample."""
        text = self._backbone.text(embeds)
        picked = random.Random(0).sample(range(len(self._queries[0])), queries)
        pairs = zip(self._layers, self._queries, strict=True)
        return torch.stack([layer(recorded[picked].expand(len(text), -1, -1), text, mask).flatten(1) for layer, recorded in pairs], dim=1)

    @torch.no_grad()
    def _collect(self, weights: Path, device: torch.device) -> list[Float[Tensor, "N W"]]:
        """Let the backbone denoise clips with English captions, and record the queries of its cross-attention layers."""
        scenes = scenes_from_seeds(range(NUM_CLIPS), mix=SceneMix())
        latents = load_vae(weights, device=device).encode(to_unit(render_clips(scenes, num_frames=33, size=64)).to(device))
        generator = torch.Generator().manual_seed(0)
        levels = torch.rand(NUM_CLIPS, 1, 1, 1, 1, generator=generator).expand(-1, 1, *latents.shape[2:]).to(device)
        noisy = add_noise(latents, noise=torch.randn(latents.shape, generator=generator).to(device), sigma=levels)
        captions = Captions(english_share=1, dropout=0, attribute_drop=0).write(scenes, random.Random(0))
        recorded: list[Tensor] = []

        def keep(_: nn.Module, given: tuple[Tensor, ...]) -> None:
            recorded.append(rearrange(given[0], "b n w -> (b n) w"))

        hooks = [layer.register_forward_pre_hook(keep) for layer in self._layers]
        self._backbone(
            tokens_of(noisy, levels=levels, positions=grid_positions(VIDEO, grid=GRID).to(device)),
            FrozenPromptEncoder(weights, device=device).encode(captions, video=VIDEO),
        )
        for hook in hooks:
            hook.remove()
        return recorded
