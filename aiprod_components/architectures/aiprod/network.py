"""Run AIPROD v2's video and audio networks on a batch, and return the predicted velocities.

Each "row" of the batch is one guidance pass of one request, such as its pass with the negative prompt.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import NamedTuple, cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.architectures.aiprod.prepare import dtype_of_blocks, prepare_backbone, read_backbone
from aiprod_components.calls import LoraUse
from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.diffusion.positions import grid_positions
from aiprod_components.diffusion.samplers import Query
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.models.aiprod_v2.audio_stream import SoundStream, TimeAlignment, audio_tokens_of
from aiprod_components.models.aiprod_v2.backbone import BlockInputs, Context, HybridBackbone, Tokens, tokens_of
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner, Streams
from aiprod_components.stages.guided_step import RowPrediction
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.values import LatentGrid, VideoShape

# The networks are conditioned on the video's size. Audio without a video is given this height and width, in pixels.
AUDIO_ONLY_SIDE = 64.0

# Takes the indices of some rows, and returns a context manager. Inside it, the network computes a batch of just those rows,
# and applies each row's own LoRAs.
LoraContext = Callable[[Sequence[int]], AbstractContextManager[None]]


class Row(NamedTuple):
    """One guidance pass of one request: its video latents, its audio latents, or both, with their noise levels."""

    video_input: Query | None  # the video latents and their noise levels
    audio_input: Query | None  # the audio latents and their noise levels
    guides: GuideTokens  # extra tokens that condition the video
    embeds: Float[Tensor, "1 S E"]  # the prompt embeddings: S tokens of width E
    mask: Bool[Tensor, "1 S"]  # which prompt tokens are not padding
    skipped_blocks: tuple[int, ...] = ()  # attention blocks whose self-attention is skipped
    has_cross_attention: bool = True  # whether video and audio attend to each other
    loras: tuple[LoraUse, ...] = ()
    # The residuals: what the blocks added to the tokens when this guidance pass was last computed. Reusing them skips the blocks.
    # If the model's option `cache` is on, `stages/block_cache.py` decides whether to reuse the residuals.
    # If that option is off, `residuals` is None unless the request skips this pass in this sampler step.
    residuals: BlockResiduals | None = None
    tokens_per_level: int = 1  # how many consecutive video tokens share a noise level
    caches_residuals: bool = False  # whether to store this pass's residuals, because the next sampler step skips the pass and reuses them


class FlowNetwork:
    """The video backbone together with the audio network, which is None for a silent model."""

    def __init__(self, backbone: HybridBackbone, audio: SoundStream | None, *, grid: LatentGrid, device: torch.device) -> None:
        self._backbone = backbone
        self._audio = audio
        self._grid = grid
        self._device = device

    def predict(self, rows: Sequence[Row], *, video: VideoShape) -> list[RowPrediction]:
        """Predict all rows in one batch. Either all rows have video or none has, and likewise for audio."""
        images = self._image_tokens(rows, video=video)  # the video's tokens, or None for audio alone
        audio = self._audio_tokens(rows)
        context = self._context(rows, video=video)
        block_mask = self._block_mask(rows)
        if images is None:
            assert self._audio is not None and audio is not None, "a row has video or audio"
            return [RowPrediction(None, part) for part in _audios(self._audio.sound(audio, context))]
        if self._audio is None or audio is None:
            return [RowPrediction(part, None) for part in _clips(self._backbone(images, context, block_mask), images.grid)]
        # Video and audio together: the audio network runs the backbone's blocks alongside its own.
        velocities = self._audio(self._backbone, images, audio, context, block_mask, self._joined(rows), _video_attends_to_audio(rows))
        return [RowPrediction(*parts) for parts in zip(_clips(velocities.video, images.grid), _audios(velocities.audio), strict=True)]

    def predict_cached(self, rows: Sequence[Row], runner: BlockRunner, *, video: VideoShape, loras_of: LoraContext) -> list[RowPrediction]:
        """Predict rows that read or fill the block cache. Each row decides whether it can skip blocks; only the others are computed."""
        images = self._image_tokens(rows, video=video)
        audio = self._audio_tokens(rows)
        context = self._context(rows, video=video)
        parts = [] if images is None else [(self._backbone, images)]
        if self._audio is not None and audio is not None:
            parts.append((self._audio.sound, audio))
        with loras_of(range(len(rows))):
            entered, shared = zip(*(network.begin(tokens, context) for network, tokens in parts), strict=True)
            start = self._first_block(rows, entered, shared) if runner.threshold else entered
        made: Streams = ()
        if chosen := runner.choose_rows(entered, start, together=False):
            own_rows = [rows[number] for number in chosen]
            own_shared = [own.select(chosen) for own in shared]
            made = tuple(x[chosen] for x in start)
            with loras_of(chosen):
                made = made if runner.threshold else self._first_block(own_rows, made, own_shared)
                made = self._after_first(own_rows, made, own_shared, images, audio)
        streams = runner.finish(made)
        with loras_of(range(len(rows))):
            velocities = [network.end(x, own) for (network, _), x, own in zip(parts, streams, shared, strict=True)]
        clips = [None] * len(rows) if images is None else _clips(velocities[0], images.grid)
        audios = [None] * len(rows) if audio is None else _audios(velocities[-1])
        return [RowPrediction(*each) for each in zip(clips, audios, runner.residuals, strict=True)]

    def _first_block(self, rows: Sequence[Row], entered: Streams, shared: Sequence[BlockInputs]) -> Streams:
        """Apply the first block to the video and audio of these rows."""
        has_images = rows[0].video_input is not None
        block_mask = self._block_mask(rows) if has_images else None
        made = [self._backbone.relate(0, entered[0], shared[0], block_mask)] if has_images else []
        if self._audio is not None and rows[0].audio_input is not None:
            made.append(self._audio.sound.relate(0, entered[-1], shared[-1], self._audio.scales_of(block_mask)))
        return tuple(made)

    def _after_first(
        self, rows: Sequence[Row], first: Streams, shared: Sequence[BlockInputs], images: Tokens | None, audio: Tokens | None
    ) -> Streams:
        """Apply all blocks after the first to its result for these rows."""
        if self._audio is None or audio is None:
            return (self._backbone.after_first(first[0], shared[0], self._block_mask(rows)),)
        if images is None:
            return (self._audio.sound.after_first(first[0], shared[0]),)
        moments = TimeAlignment.of(images, audio)
        return self._audio.after_first(
            self._backbone, first, shared, moments, self._block_mask(rows), self._joined(rows), _video_attends_to_audio(rows)
        )

    def _image_tokens(self, rows: Sequence[Row], *, video: VideoShape) -> Tokens | None:
        queries = [row.video_input for row in rows if row.video_input is not None]
        if not queries:
            return None
        tokens = tokens_of(
            torch.cat([query.x for query in queries]),
            levels=torch.cat([query.sigma for query in queries]),
            positions=grid_positions(video, grid=self._grid).to(self._device),
            guides=GuideTokens(
                torch.cat([row.guides.values for row in rows]),
                torch.cat([row.guides.positions for row in rows]),
                torch.cat([row.guides.levels for row in rows]),
            ),
        )
        return replace(tokens, group=math.gcd(*(row.tokens_per_level for row in rows)))

    def _audio_tokens(self, rows: Sequence[Row]) -> Tokens | None:
        queries = [row.audio_input for row in rows if row.audio_input is not None]
        if not queries:
            return None
        values = rearrange(torch.cat([query.x for query in queries]), "b a l 1 -> b l a")
        levels = rearrange(torch.cat([query.sigma for query in queries]), "b 1 l 1 -> b l")
        return audio_tokens_of(values, levels=levels, rate=self._grid.audio_rate)

    def _context(self, rows: Sequence[Row], *, video: VideoShape) -> Context:
        longest = max(row.mask.shape[1] for row in rows)
        return Context(
            prompt_embeds=torch.cat([F.pad(row.embeds, (0, 0, 0, longest - row.embeds.shape[1])) for row in rows]),
            mask=torch.cat([F.pad(row.mask, (0, longest - row.mask.shape[1])) for row in rows]),
            size=torch.tensor(
                [[video.height or AUDIO_ONLY_SIDE, video.width or AUDIO_ONLY_SIDE, video.frame_rate]], device=self._device
            ).expand(len(rows), -1),
        )

    def _block_mask(self, rows: Sequence[Row]) -> Float[Tensor, "B K"] | None:
        """Return 1 for each block that keeps its self-attention and 0 for each that skips it, by row (None: all keep it)."""
        if not any(row.skipped_blocks for row in rows):
            return None
        block_mask = torch.ones(len(rows), self._backbone.config.attention_blocks)
        for number, row in enumerate(rows):
            block_mask[number, list(row.skipped_blocks)] = 0.0
        return block_mask.to(self._device)

    def _joined(self, rows: Sequence[Row]) -> Float[Tensor, " B"]:
        return torch.tensor([float(row.has_cross_attention) for row in rows], device=self._device)


def load_backbone(family: AiprodFamily, stage: str, *, device: torch.device) -> LoraFuser:
    """Return the fuser whose `model` is the backbone of the denoiser or the refiner."""

    def load() -> LoraFuser:
        backbone = read_backbone(family, stage, device=device).to(device)
        # In the order of tokens, in which the volumes come: else every call copies the convolutions' weights.
        backbone.to(memory_format=torch.channels_last_3d)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs
        return LoraFuser(backbone, dtype=dtype_of_blocks(family.options, device), max_bytes=family.lora_gpu_bytes)

    return load_once(StageNetwork(family, stage, stage), load, device=device)


def load_audio_stream(family: AiprodFamily, name: str, *, device: torch.device) -> SoundStream:
    def load() -> SoundStream:
        stream = cast(SoundStream, family.load(name))
        prepare_backbone(stream.sound, family.options, device=device)
        return stream.to(device)

    return load_once(StageNetwork(family, "denoiser", name), load, device=device)


def _video_attends_to_audio(rows: Sequence[Row]) -> bool:
    """Return whether the video attends to the audio. In training, video follows given audio, and generated audio follows video."""
    return not any(row.audio_input.sigma.any() for row in rows if row.audio_input is not None)


def _clips(velocity: Float[Tensor, "B G C"], grid: tuple[int, int, int]) -> tuple[Float[Tensor, "1 C T H W"], ...]:
    t, h, w = grid
    return rearrange(velocity, "b (t h w) c -> b c t h w", t=t, h=h, w=w).split(1)


def _audios(velocity: Float[Tensor, "B L A"]) -> tuple[Float[Tensor, "1 A L 1"], ...]:
    return rearrange(velocity, "b l a -> b a l 1").split(1)
