"""Adapt LTX-2's transformer to the shared fine-tuning loop.

In training, as in inference, the video and the audio have the same noise level and attend to each other. For a clip
without audio, that cross-attention is turned off, so that a muted clip does not teach the model silence.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.training import check_in_diffusers, place_for_training, save_transformer
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization, audio_grid_of, audio_tokens_of, tokens_of
from aiprod_components.architectures.ltx2.network import TIMESTEPS
from aiprod_components.architectures.ltx2.state import AUDIO_CHANNELS, guide_positions
from aiprod_components.calls import Guide
from aiprod_components.families.training import NO_EXTRA_INPUTS, AudioTokens, Placement, Training
from aiprod_components.tensors import Latents, PromptEmbeds
from aiprod_components.values import VideoShape

# Regexes for layer names within a block: the video's layers, the audio's layers, and the cross-attention between the
# two.
PROJECTIONS = r"to_(q|k|v|out\.0)"
FEED_FORWARD = r"ff\.net\.(0\.proj|2)"
VIDEO_LAYERS = rf"(attn[12]\.{PROJECTIONS}|{FEED_FORWARD})"
AUDIO_LAYERS = f"audio_{VIDEO_LAYERS}"
CROSS_ATTENTION_LAYERS = rf"(audio_to_video|video_to_audio)_attn\.{PROJECTIONS}"
# The layers of each block that a LoRA can target, by group. The first three groups are parts of "video": its
# self-attention, its cross-attention to the prompt, and its feed-forward network. "both" means video and audio.
LORA_LAYER_GROUPS = {
    "attention": rf"attn1\.{PROJECTIONS}",
    "text": rf"attn2\.{PROJECTIONS}",
    "feed_forward": FEED_FORWARD,
    "video": VIDEO_LAYERS,
    "sound": AUDIO_LAYERS,
    "both": f"{VIDEO_LAYERS}|{AUDIO_LAYERS}|{CROSS_ATTENTION_LAYERS}",
}


class LTX2Network:
    """Wraps LTX-2's stage 1 transformer for the training loop.

    `TrainedNetwork` in `families/training.py` explains the interface, including the arguments of `predict`.
    """

    def __init__(self, family: LTX2Family, placement: Placement) -> None:
        self._family = family
        self._device = placement.device
        transformer: Any = family.load(family.transformer)
        options = place_for_training(transformer, family.options, placement)
        transformer = prepare_transformer(transformer, options, device=self._device, move_to_device=not placement.sharded)
        self.module: nn.Module = transformer
        self.blocks: Sequence[nn.Module] = tuple(transformer.transformer_blocks)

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
        transformer: Any = self.module
        count = len(noisy)
        grid = self._family.grid
        dtype = self._family.dtype
        _, frames, height, width = grid.shape_of(video)
        tokens = tokens_of(noisy)
        noise = rearrange(levels, "b 1 t h w -> b (t h w)")
        positions = transformer.rope.prepare_video_coords(count, frames, height, width, self._device, fps=video.frame_rate)
        if reference is not None:
            size = replace(video, height=reference.shape[3] * grid.space, width=reference.shape[4] * grid.space)
            reference_positions = guide_positions(Guide(Latents(reference), size, 0, 1.0), video=video, grid=grid).to(self._device)
            positions = torch.cat([positions, reference_positions.expand(count, -1, -1, -1)], dim=2)
            clean = tokens_of(reference)
            tokens = torch.cat([tokens, clean], dim=1)
            noise = torch.cat([noise, torch.zeros(clean.shape[:2])], dim=1)
        embeds, audio_embeds, mask = (
            torch.cat([cast(Tensor, getattr(prompt, part)) for prompt in prompts]).to(self._device, dtype)
            for part in ("embeds", "audio_embeds", "mask")
        )
        timestep = (noise * TIMESTEPS).to(self._device)
        highest = timestep.amax(dim=1)
        audio = torch.zeros(count, 1, transformer.config.audio_in_channels) if noisy_audio is None else noisy_audio
        velocity, audio_velocity = transformer(
            hidden_states=tokens.to(self._device, dtype),
            audio_hidden_states=audio.to(self._device, dtype),
            encoder_hidden_states=embeds,
            audio_encoder_hidden_states=audio_embeds,
            timestep=timestep,
            audio_timestep=highest,
            sigma=highest,
            audio_sigma=highest,
            encoder_attention_mask=mask,
            audio_encoder_attention_mask=mask,
            num_frames=frames,
            height=height,
            width=width,
            fps=video.frame_rate,
            audio_num_frames=audio.shape[1],
            video_coords=positions,
            audio_coords=transformer.audio_rope.prepare_audio_coords(count, audio.shape[1], self._device),
            isolate_modalities=noisy_audio is None,
            use_cross_timestep=self._family.version.cross_timestep,
            return_dict=False,
        )
        own = velocity[:, : frames * height * width]
        return own if noisy_audio is None else torch.cat([own, audio_velocity], dim=1)


def _audio_tokens(family: LTX2Family, latents: Tensor) -> Tensor:
    return Normalization.of_audio(family, device=latents.device).normalize(audio_tokens_of(latents))


def _audio_latents(family: LTX2Family, tokens: Tensor) -> Tensor:
    return audio_grid_of(Normalization.of_audio(family, device=tokens.device).denormalize(tokens), channels=AUDIO_CHANNELS)


def _check_in_diffusers(family: LTX2Family, file: Path) -> None:
    from diffusers.models.transformers.transformer_ltx2 import LTX2VideoTransformer3DModel

    model_class: Any = LTX2VideoTransformer3DModel
    with torch.device("meta"):
        transformer = model_class.from_config(family.config(family.transformer))
    check_in_diffusers(file, transformer=transformer, loader="LTX2LoraLoaderMixin")


TRAINING = Training[LTX2Family](
    layers={group: rf"^transformer_blocks\.\d+\.({inside})$" for group, inside in LORA_LAYER_GROUPS.items()},
    network=LTX2Network,
    save=save_transformer,
    offloads=True,
    sound=AudioTokens(_audio_tokens, _audio_latents),
    frozen=".to_gate_logits",  # trained, the gates turn to NaN
    check_lora=_check_in_diffusers,
    repository=lambda family: family.version.repository,
)
