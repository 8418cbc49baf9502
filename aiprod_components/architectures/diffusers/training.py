"""Adapt Wan's transformers to the shared fine-tuning loop. The other diffusers models can only be served.

An input image reaches the transformer as in diffusers' pipelines. Wan 2.2 5B gets it as the first frame, whose tokens
have noise level 0. The image-to-video models get the image in extra channels (see `wan_codec.py`).
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.family import TRANSFORMER_NOISE, DiffusersFamily
from aiprod_components.architectures.diffusers.loras import wan_name
from aiprod_components.architectures.diffusers.wan_codec import CONDITION_KEY, IMAGE_EMBEDS_KEY, WanCodec, as_latents, as_tokens
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.training import check_in_diffusers, place_for_training, save_transformer
from aiprod_components.families.training import NO_EXTRA_INPUTS, Defaults, Expert, Placement, Training
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape

TIMESTEPS = 1000  # the timestep that stands for noise level 1
# The highest flow shift in training; DiffSynth-Studio trains every Wan with this shift. Some models are sampled with
# a shift of 12 or 16, but training with those would hardly ever draw low noise levels.
MAX_SHIFT = 5.0
SAMPLE_STEPS = 20  # steps of the sample videos made during training; fewer than the usual 40 or 50, since they are made repeatedly
# For memory estimates: autograd saves about SAVED_ACTIVATIONS x tokens x hidden size values in one block.
# The factor includes 50% extra for gradients.
SAVED_ACTIVATIONS = 40
SAVED_ACTIVATIONS_WITH_TOKEN_LEVELS = 70  # replaces SAVED_ACTIVATIONS for a model in which each token has its own noise level
PROJECTIONS = r"to_(q|k|v|out\.0)"  # a regex for the linear layers of an attention module
# The layers of each block that a LoRA can target, as a regex for each group. "text" is the cross-attention to the
# prompt, and "picture" the cross-attention to the input image. Other training tools target the first three groups.
LORA_LAYER_GROUPS = {
    "attention": rf"attn1\.{PROJECTIONS}",
    "text": rf"attn2\.{PROJECTIONS}",
    "feed_forward": r"ffn\.net\.(0\.proj|2)",
    "picture": r"attn2\.add_[kv]_proj",
}


class WanNetwork:
    """Wraps one Wan transformer for the training loop. `TrainedNetwork` in `families/training.py` explains the interface.

    Wan 2.2 A14B has two transformers, for high and for low noise. They are trained separately, each with a `family`
    that contains only that transformer.
    """

    def __init__(self, family: DiffusersFamily, placement: Placement) -> None:
        (name,) = family.networks_of("denoiser")
        self._family = family
        self._device = placement.device
        transformer: Any = family.load(name)
        options = place_for_training(transformer, family.options, placement)
        self.module: nn.Module = prepare_transformer(transformer, options, device=self._device, move_to_device=not placement.sharded)
        self.blocks: Sequence[nn.Module] = tuple(transformer.blocks)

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
        assert reference is None and noisy_audio is None, "planning refuses both for this network"
        latents = as_latents(noisy)
        timestep = rearrange(levels * TIMESTEPS, "b 1 t h w -> b (t h w)")
        length = self._family.kind.call_defaults["max_sequence_length"]
        dtype = self._family.options.dtype
        inputs = {
            "hidden_states": torch.cat([latents, extra_inputs[CONDITION_KEY]], dim=1) if CONDITION_KEY in extra_inputs else latents,
            "encoder_hidden_states": torch.cat([F.pad(each.embeds, (0, 0, 0, length - each.embeds.shape[1])) for each in prompts]),
            **({"encoder_hidden_states_image": extra_inputs[IMAGE_EMBEDS_KEY]} if IMAGE_EMBEDS_KEY in extra_inputs else {}),
        }
        # Weights in bfloat16 compute as when they are served. Autocast would round the embedding of the timestep, and on a GPU keep
        # queries and keys in float32, which `SAVED_ACTIVATIONS` does not allow for.
        with nullcontext() if dtype == torch.float32 else torch.autocast(self._device.type, enabled=False):
            (velocity,) = self.module(
                **{name: tensor.to(self._device, dtype) for name, tensor in inputs.items()},
                timestep=(timestep if self._family.has_token_levels else timestep[:, -1]).to(self._device),
                return_dict=False,
            )
        return rearrange(as_tokens(velocity), "b c t h w -> b (t h w) c")


def _experts(family: DiffusersFamily) -> Sequence[Expert[DiffusersFamily]]:
    if family.boundary is None:
        return (Expert(family),)
    levels = {"high": (family.boundary, 1.0), "low": (0.0, family.boundary)}
    others = {name: part for name, part in family.parts.items() if name not in TRANSFORMER_NOISE}
    alone = {
        noise: replace(family, parts={**others, name: family.parts[name]}) for name, noise in TRANSFORMER_NOISE.items() if family.has(name)
    }
    return tuple(Expert(own, noise, levels[noise]) for noise, own in alone.items())


def _shift(family: DiffusersFamily, video: VideoShape) -> float:
    sampled = family.kind.shift_at(video.height * video.width, own=family.own_shift) or family.own_shift or MAX_SHIFT
    return math.log(min(sampled, MAX_SHIFT))


def _check_lora(family: DiffusersFamily, file: Path) -> None:
    check_in_diffusers(file, transformer=family.outline(family.networks_of("denoiser")[0]), loader=str(family.kind.pipeline.lora_loader))


def _repository(family: DiffusersFamily) -> str | None:
    published = family.hub or CATALOGUE.get(family.name)
    return published and published.repository


TRAINING = Training[DiffusersFamily](
    layers={group: rf"^blocks\.\d+\.({inside})$" for group, inside in LORA_LAYER_GROUPS.items()},
    network=WanNetwork,
    save=save_transformer,
    defaults=lambda family, teaches_word: Defaults(sample_steps=SAMPLE_STEPS),
    experts=_experts,
    codec=WanCodec,
    shift=_shift,
    pins_first_frame=lambda family: family.has_token_levels,
    saved_activations=lambda family: SAVED_ACTIVATIONS_WITH_TOKEN_LEVELS if family.has_token_levels else SAVED_ACTIVATIONS,
    offloads=True,
    file_name=wan_name,
    names_family=False,
    check_lora=_check_lora,
    repository=_repository,
)
