"""Adapt the backbone (the denoising network) of AIPROD v2 to the shared fine-tuning loop, and set its training defaults."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.diffusion.conditioning import GuideTokens, guide_tokens
from aiprod_components.diffusion.positions import grid_positions, guide_positions
from aiprod_components.families.training import NO_EXTRA_INPUTS, Defaults, Placement, Training
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.miniature.input_images import looks_like_training_data
from aiprod_components.models.activations import activation_bytes
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, Context, HybridBackbone, tokens_of
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from aiprod_components.models.checkpoint import save_model
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape

# The defaults for fine-tuning the miniature. `repeats_per_clip` is how often training sees each clip.
MINIATURE_DEFAULTS = Defaults(
    learning_rate=1e-3, batch=4, repeats_per_clip=200, min_steps=300, max_steps=2000, checkpointing=False, uses_muon=True
)
# The defaults for teaching the miniature a new trigger word.
# - The learning rate is lower. The word gets LoRA matrices of its own, so the rest of the model needs to change little.
# - `composition` shifts the training noise levels upwards, and `noise_spread` widens their distribution. The prompt
#   decides shapes and colours at noise levels from 0.8 to 0.99, and training would otherwise rarely sample those levels.
NEW_WORD_DEFAULTS = replace(MINIATURE_DEFAULTS, learning_rate=3e-4, rank=8, repeats_per_clip=80, composition=1.0, noise_spread=1.6)
# A file of prompts without the new word. Training keeps the model's behaviour on these prompts as it was.
ORDINARY_PROMPTS = SHIPPED_WEIGHTS.with_name("ordinary_prompts.txt")


class AiprodNetwork:
    """The denoiser as the training loop sees it: a module, its blocks, and `predict`."""

    def __init__(self, family: AiprodFamily, placement: Placement) -> None:
        self._grid = family.grid
        self._device = placement.device
        backbone = cast(HybridBackbone, family.load("denoiser")).to("cpu" if placement.sharded else self._device)
        self._patch = backbone.config.patch
        self.module: nn.Module = backbone
        self.blocks: Sequence[nn.Module] = (*backbone.attention_blocks, *backbone.convolution_blocks)
        if placement.checkpointing:
            recompute_blocks(backbone)

    def predict(
        self,
        noisy: Float[Tensor, "B C T H W"],
        *,
        levels: Float[Tensor, "B 1 T H W"],
        prompts: Sequence[PromptEmbeds],
        video: VideoShape,
        reference: Float[Tensor, "B C T h w"] | None,
        noisy_audio: Float[Tensor, "B L C"] | None = None,
        extra_inputs: Mapping[str, Tensor] = NO_EXTRA_INPUTS,
    ) -> Float[Tensor, "B N C"]:
        """Return the predicted velocity of each of the N tokens of `noisy`. `families/training.py` explains the arguments."""
        # This network is trained without audio. A recipe that asks for audio is refused before training starts.
        assert noisy_audio is None, "planning refuses audio for this network"
        tokens = tokens_of(
            noisy, levels=levels, positions=grid_positions(video, grid=self._grid), guides=self._guides(reference, video=video)
        )
        longest = max(prompt.mask.shape[1] for prompt in prompts)
        context = Context(
            torch.cat([F.pad(prompt.embeds, (0, 0, 0, longest - prompt.embeds.shape[1])) for prompt in prompts]).to(self._device),
            torch.cat([F.pad(prompt.mask, (0, longest - prompt.mask.shape[1])) for prompt in prompts]).to(self._device),
            torch.tensor([[video.height, video.width, video.frame_rate]], device=self._device).float().expand(len(prompts), -1),
        )
        return self.module(tokens.to(self._device), context)

    def _guides(self, reference: Tensor | None, *, video: VideoShape) -> GuideTokens | None:
        if reference is None:
            return None
        size = replace(video, height=reference.shape[3] * self._grid.space, width=reference.shape[4] * self._grid.space)
        positions = guide_positions(size, video=video, frame=0, grid=self._grid)
        return guide_tokens(reference, positions, patch=self._patch)


def _save(network: HybridBackbone, weights: Mapping[str, Tensor], path: Path) -> None:
    with torch.device("meta"):
        whole = HybridBackbone(network.config)
    whole.load_state_dict(weights, assign=True)
    save_model(whole, path, dtype=torch.float16)


def _defaults(family: AiprodFamily, teaches_word: bool) -> Defaults:
    if not family.has_flat_world:
        return Defaults()
    return (
        replace(NEW_WORD_DEFAULTS, ordinary_prompts=tuple(ORDINARY_PROMPTS.read_text("utf-8").splitlines()))
        if teaches_word
        else MINIATURE_DEFAULTS
    )


def _warning(family: AiprodFamily, images: Iterable[UInt8[np.ndarray, "H W 3"]]) -> str | None:
    if family.weights != SHIPPED_WEIGHTS or all(map(looks_like_training_data, images)):
        return None
    return "the miniature is a demo that draws coloured shapes on a plain ground, and cannot learn other footage, such as these clips"


def _untrained(family: AiprodFamily) -> nn.Module | None:
    config = family.components["denoiser"].config
    if not isinstance(config, BackboneConfig):
        return None
    return HybridBackbone(replace(config, latent_channels=family.grid.channels))


def _config(family: AiprodFamily) -> BackboneConfig:
    return BackboneConfig(**family.describe("denoiser", family.folder_of("denoiser")).config)


def _activations(family: AiprodFamily, precision: str, is_trained: bool, checkpointing: bool) -> float:
    return activation_bytes(_config(family), precision, is_trained=is_trained, checkpointing=checkpointing, levels_per_token=1)


TRAINING = Training[AiprodFamily](
    layers={
        "attention": r"^attention_blocks\.\d+\.self_attention\.(qkv|out)$",
        "text": r"^attention_blocks\.\d+\.cross_attention\.(q|kv|out)$",
        "feed_forward": r"_blocks\.\d+\.feed_forward\.\d+$",
        "convolution": r"^convolution_blocks\.\d+\.convolution$|^image\.convolutions\.\d+$",
    },
    network=AiprodNetwork,
    save=_save,
    defaults=_defaults,
    warning=_warning,
    activations=_activations,
    patch=lambda family: _config(family).patch,
    reader="text",
    untrained=_untrained,
)
