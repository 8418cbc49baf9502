"""Batch the guidance passes of LTX-2 requests and run its transformer on them, on one GPU or sharded over several ranks.

A guided sampler step makes up to four kinds of passes. The "conditional" pass has the prompt, and the "unconditional"
pass has the negative prompt. A "perturbed" pass skips the self-attention of some blocks. An "isolated" pass turns off
the cross-attention between audio and video, in one direction or in both.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor
from torch.distributed import ProcessGroup

from aiprod_components.architectures.hf.fuser import make_fuser
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.routed_blocks import AUDIO_ARGUMENT, VIDEO_ARGUMENT, RoutedBlocks, route_to_runner
from aiprod_components.architectures.hf.token_shards import Shards
from aiprod_components.architectures.ltx2.blocks import fuse_blocks
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.loader import load_transformer
from aiprod_components.architectures.ltx2.parallel import shard_tokens
from aiprod_components.architectures.ltx2.rotations import adapt_rope_to_device
from aiprod_components.architectures.ltx2.shared_blocks import SharedBlocks
from aiprod_components.architectures.ltx2.state import PinnedTokens
from aiprod_components.calls import LoraUse, Pass
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner
from aiprod_components.stages.guided_step import RowPrediction
from aiprod_components.stages.prepared_sampling import count_token_bytes
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.stages.stage_loras import StageLoras
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape

TIMESTEPS = 1000  # the timestep at noise level 1
# The transformer can only turn off both directions of audio-video attention together. To turn off one direction (the key),
# an isolated pass turns the other direction on again, with this argument of each block (the value).
OTHER_DIRECTION = {"sound_to_pictures": "use_v2a_cross_attention", "pictures_to_sound": "use_a2v_cross_attention"}


@dataclass(frozen=True)
class Row:
    """One guidance pass of one request, as a row of the transformer's batch.

    The video has S tokens of C channels, and the audio has L tokens of D channels.
    """

    kind: Pass
    video_input: Float[Tensor, "1 S C"]  # the video tokens
    audio_input: Float[Tensor, "1 L D"]  # the audio tokens
    sigma: Float[Tensor, ""]  # the noise level
    pinned: PinnedTokens | None  # the video tokens that conditioning holds fixed
    pinned_audio: PinnedTokens | None
    prompt_embeds: PromptEmbeds
    positions: Float[Tensor, "1 3 S 2"]  # each video token's start and end in time, height and width
    audio_positions: Float[Tensor, "1 1 L 2"]
    skipped_blocks: tuple[int, ...]  # the blocks whose self-attention a perturbed pass skips
    residuals: BlockResiduals | None  # for step skipping: what the blocks computed for this pass in an earlier sampler step
    is_audio_only: bool  # whether the request wants only audio
    loras: tuple[LoraUse, ...]
    isolated: str = "both"  # the direction that an isolated pass turns off: "both", or a key of `OTHER_DIRECTION`
    request: int = 0  # identifies the request; the same for all its rows
    caches_residuals: bool = False  # whether to cache what the blocks compute, because the next sampler step skips this pass


# The passes that share a batch, in the order of diffusers' pipelines. Another batch size or order would round differently.
BATCHES: tuple[tuple[Pass, ...], ...] = (("unconditional", "conditional"), ("perturbed",), ("isolated",))


@dataclass(frozen=True)
class _Loaded:
    """Holds a loaded transformer."""

    fuser: LoraFuser  # wraps the transformer, and fuses LoRAs into its weights
    always: tuple[LoraUse, ...]  # the refiner's own LoRA, if it could not be fused at loading; every pass then applies it


def _load(family: LTX2Family, name: str, device: torch.device, *, fused: str | None) -> _Loaded:
    """Load the transformer called `name`. The argument `fused` names a LoRA to fuse into its weights permanently."""
    transformer, is_fused = load_transformer(family, name, lora=fused, device=device)
    adapt_rope_to_device(transformer, device)
    if family.options.reference:
        transformer.transformer_blocks = RoutedBlocks(transformer.get_submodule("transformer_blocks").children())
    else:
        fuse_blocks(transformer)
    prepare_transformer(transformer, family.options, device=device)
    always = () if fused is None or is_fused else (LoraUse(fused, 1.0),)
    return _Loaded(make_fuser(transformer, family, device=device), always)


class JointNetwork:
    """The transformer and its LoRAs."""

    def __init__(self, family: LTX2Family, transformer: str, device: torch.device, *, fused: str | None = None) -> None:
        """`fused` is the refiner's LoRA, which is fused into the weights for good."""
        self._family = family
        self._device = device
        source = StageNetwork(family, "denoiser" if fused is None else "refiner", transformer)
        self._loaded = load_once(source, partial(_load, family, transformer, device, fused=fused), device=device)
        self._transformer = self._loaded.fuser.model
        self._always = self._loaded.always
        self._shards: Shards | None = None
        self.token_bytes = count_token_bytes([self._transformer])
        self.loras = StageLoras(family, self._loaded.fuser)
        self.load_loras(())

    def share(self, group: ProcessGroup) -> None:
        """Share the work with the group, whose ranks must all make the same calls from now on.

        Raises ConfigError when the attention heads cannot be divided among them.
        """
        self._shards = shard_tokens(self._transformer, group)

    def positions(self, video: VideoShape) -> tuple[Float[Tensor, "1 3 S 2"], Float[Tensor, "1 1 L 2"]]:
        """Return the start and end of each video and audio token in seconds and pixels."""
        _, frames, height, width = self._family.grid.shape_of(video)
        own = self._transformer.rope
        audio = self._transformer.audio_rope
        return (
            own.prepare_video_coords(1, frames, height, width, self._device, fps=video.frame_rate),
            audio.prepare_audio_coords(1, self._family.grid.audio_tokens_of(video), self._device),
        )

    def predict(self, rows: Sequence[Row], *, video: VideoShape) -> list[RowPrediction]:
        """Predict the velocities of all rows, in their order."""
        found: dict[int, RowPrediction] = {}
        shared = SharedBlocks({row.request: min(row.skipped_blocks) for row in rows if row.skipped_blocks})
        for kinds in BATCHES:
            chosen = [number for kind in kinds for number, row in enumerate(rows) if row.kind == kind]
            skips = {number: (rows[number].skipped_blocks, rows[number].isolated, self._is_skipped(rows[number])) for number in chosen}
            for skipped in dict.fromkeys(skips.values()):  # the transformer skips for a whole batch
                numbers = [number for number in chosen if skips[number] == skipped]
                found |= zip(numbers, self._forward([rows[number] for number in numbers], shared, video=video), strict=True)
        return [found[number] for number in range(len(rows))]

    def _is_skipped(self, row: Row) -> bool:
        """Return whether the plan skips a pass. The option `cache` decides later, by the first block."""
        return row.residuals is not None and not self._family.options.cache

    def _forward(self, rows: list[Row], shared: SharedBlocks, *, video: VideoShape) -> list[RowPrediction]:
        kind = rows[0].kind
        (_, frames, height, width) = self._family.grid.shape_of(video)
        prompts = [_prompt(row) for row in rows]
        dtype = prompts[0][0].dtype
        timestep = torch.stack([row.sigma for row in rows]) * TIMESTEPS
        mask = torch.cat([mask for _, _, mask in prompts])
        if not self._family.options.reference and mask.all():
            mask = None  # any mask keeps attention from the fastest kernels
        arguments = dict[str, Any](
            hidden_states=_batch([row.video_input for row in rows]).to(dtype),
            audio_hidden_states=_batch([row.audio_input for row in rows]).to(dtype),
            encoder_hidden_states=torch.cat([embeds for embeds, _, _ in prompts]),
            audio_encoder_hidden_states=torch.cat([embeds for _, embeds, _ in prompts]),
            timestep=_token_timesteps(timestep, [row.pinned for row in rows]),
            audio_timestep=_token_timesteps(timestep, [row.pinned_audio for row in rows]),
            sigma=timestep,
            audio_sigma=_highest_timestep(timestep, [row.pinned_audio for row in rows]),
            encoder_attention_mask=mask,
            audio_encoder_attention_mask=mask,
            num_frames=frames,
            height=height,
            width=width,
            fps=video.frame_rate,
            audio_num_frames=rows[0].audio_input.shape[1],
            video_coords=torch.cat([row.positions for row in rows]),
            audio_coords=torch.cat([row.audio_positions for row in rows]),
            isolate_modalities=kind == "isolated" or rows[0].is_audio_only,
            spatio_temporal_guidance_blocks=list(rows[0].skipped_blocks) or None,
            use_cross_timestep=self._family.version.cross_timestep,
            return_dict=False,
        )
        options = self._family.options
        blocks = self._transformer.transformer_blocks
        caches_residuals = any(row.caches_residuals for row in rows)
        runner = BlockRunner(
            [row.residuals for row in rows], threshold=options.cache, caches_residuals=caches_residuals, shards=self._shards
        )
        with (
            self.loras.apply_unfused([(*self._always, *row.loras) for row in rows]),
            self._keeping(OTHER_DIRECTION.get(rows[0].isolated)),
            plain_forms(options.reference),
            self._sharing(rows, shared)
            if runner.is_inactive
            else route_to_runner(runner, [blocks], returns=(VIDEO_ARGUMENT, AUDIO_ARGUMENT)),
        ):
            images, audio = self._transformer(**arguments)
        return [RowPrediction(*each) for each in zip(images.float().split(1), audio.float().split(1), runner.residuals, strict=True)]

    def _sharing(self, rows: list[Row], shared: SharedBlocks) -> AbstractContextManager[None]:
        """Share blocks between passes, unless they are remembered: a resumed request computes those alone, and must get the same bits."""
        if self._family.options.reference:
            return nullcontext()
        if rows[0].kind == "perturbed":
            route = partial(shared.skipping_shared, [row.request for row in rows])
        else:
            route = partial(shared.saving_tokens, {row.request: number for number, row in enumerate(rows) if row.kind == "conditional"})
        return self._transformer.transformer_blocks.routed(route)

    @contextmanager
    def _keeping(self, direction: str | None) -> Iterator[None]:
        """Turn one direction of attention on again in an isolated pass: the transformer switches both, and only its blocks each."""
        with ExitStack() as hooks:
            for block in self._transformer.transformer_blocks if direction else ():
                hooks.enter_context(
                    block.register_forward_pre_hook(lambda _, args, named: (args, named | {direction: True}), with_kwargs=True)
                )
            yield

    def load_loras(self, uses: tuple[LoraUse, ...]) -> None:
        """Read the LoRAs of the next rows. Apart from `predict`, so that no rank waits there for one that has refused a file."""
        self.loras.load((*self._always, *uses))


def _batch(rows: list[Tensor]) -> Tensor:
    """Concatenate rows. A single row is not copied: another memory layout changes the order in which bfloat16 kernels sum."""
    return rows[0] if len(rows) == 1 else torch.cat(rows)


def _prompt(row: Row) -> tuple[Tensor, Tensor, Tensor]:
    """Return the embeds for video and audio, and their mask."""
    prompt = row.prompt_embeds
    if row.kind == "unconditional":
        parts = prompt.negative_embeds, prompt.negative_audio_embeds, prompt.negative_mask
    else:
        parts = prompt.embeds, prompt.audio_embeds, prompt.mask
    embeds, audio_embeds, mask = parts
    assert embeds is not None and audio_embeds is not None and mask is not None, "a guided call needs a negative prompt's embeds"
    return embeds, audio_embeds, mask


def _token_timesteps(timestep: Float[Tensor, "B"], pinned: list[PinnedTokens | None]) -> Tensor:
    """Return each token's timestep where some are pinned, which lowers theirs, else one timestep per row."""
    if pinned[0] is None:
        return timestep
    strength = torch.cat([each.strength for each in pinned if each is not None])
    return rearrange(timestep, "b -> b 1") * (1 - rearrange(strength, "b s 1 -> b s"))


def _highest_timestep(timestep: Float[Tensor, "B"], pinned: list[PinnedTokens | None]) -> Float[Tensor, "B"]:
    """Return the timestep of each row's noisiest token: 0 where all tokens are completely pinned."""
    return timestep if pinned[0] is None else _token_timesteps(timestep, pinned).amax(dim=1)
