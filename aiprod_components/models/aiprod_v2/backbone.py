"""Define the transformer of the denoiser and the refiner, which predicts velocities from noisy latent tokens and prompt embeddings.

Attention blocks relate tokens across the clip, then convolution blocks add local detail. All blocks are pre-norm, with a
weighted skip connection. One timestep MLP computes the modulation for all blocks, and each block adds its own learned
offsets to that modulation (AdaLN-single, Chen et al. 2023).
"""

import math
from dataclasses import dataclass, replace
from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod_components.diffusion.conditioning import GuideTokens, pad_rows_to_patches
from aiprod_components.kernels.attention import attention
from aiprod_components.kernels.blocks import Rotation, added_and_modulated, added_and_normed, ended, modulated, normed_heads, rotated
from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.models.aiprod_v2.clean_prediction import INITIAL_LOG_VARIANCE, expected_velocity
from aiprod_components.models.aiprod_v2.image_layers import FEATURES, ImageLayers, PerLatent, StemOutputs
from aiprod_components.models.configs import BackboneConfig

# The device types on which Python can branch on a tensor's value cheaply. On a GPU, it would wait for all queued kernels.
SYNCHRONOUS_DEVICE_TYPES = ["cpu"]
# On a GPU, prompts are padded to a multiple of this many tokens, because cuDNN's attention takes up to a second to
# prepare each new length.
PROMPT_MULTIPLE = 128
# The waves of absolute positions, in half turns: per second, per frame height and per frame width.
POSITION_FREQUENCIES = ((0.125, 0.25, 0.5, 1, 2, 4), (0.5, 1, 2, 3, 4, 8), (0.5, 1, 2, 3, 4, 8))


@dataclass(frozen=True)
class Tokens:
    """Holds a video's latents as a sequence of T x H x W tokens, followed by any conditioning tokens.

    `sigmas` is each token's noise level (0 is clean). `positions` is each token's centre, as (seconds, pixels down, pixels
    right). `grid` is (T, H, W).

    The sequence consists of runs of `group` tokens, and the tokens of a run have the same noise level. For example, a
    run may be one latent frame. The timestep modulation is computed only once for each run.
    """

    values: Float[Tensor, "B N C"]
    sigmas: Float[Tensor, "B N"]
    positions: Float[Tensor, "B N 3"]
    grid: tuple[int, int, int]
    group: int = 1

    def to(self, device: torch.device) -> "Tokens":
        return replace(self, values=self.values.to(device), sigmas=self.sigmas.to(device), positions=self.positions.to(device))


def tokens_of(
    latents: Float[Tensor, "B C T H W"],
    *,
    levels: Float[Tensor, "B 1 T H W"],
    positions: Float[Tensor, "N 3"],
    guides: GuideTokens | None = None,
) -> Tokens:
    """Flatten latents, whose noise levels are `levels`, into tokens. Append the conditioning tokens `guides`, if any."""
    tokens = Tokens(
        values=rearrange(latents, "b c t h w -> b (t h w) c"),
        sigmas=rearrange(levels, "b 1 t h w -> b (t h w)"),
        positions=positions.expand(len(latents), -1, -1),
        grid=(latents.shape[2], latents.shape[3], latents.shape[4]),
    )
    if guides is None:
        return tokens
    return replace(
        tokens,
        values=torch.cat([tokens.values, guides.values], dim=1),
        sigmas=torch.cat([tokens.sigmas, guides.levels], dim=1),
        positions=torch.cat([tokens.positions, guides.positions], dim=1),
    )


def merge_into_patches(tokens: Tokens, patch: int) -> Tokens:
    """Merge every `patch` neighbouring latents of a row into one token, which is positioned at their middle.

    The appended conditioning tokens already come in whole patches.
    """
    if patch == 1:
        return tokens
    frames, height, width = tokens.grid
    size = frames * height * width

    def filled(part: Tensor) -> Tensor:
        return torch.cat([pad_rows_to_patches(part[:, :size], width=width, patch=patch), part[:, size:]], dim=1)

    values = rearrange(filled(tokens.values), "b (n p) c -> b n (p c)", p=patch)
    if tokens.group == tokens.values.shape[1]:
        group = values.shape[1]
    elif width % patch == 0 and tokens.group % patch == 0:
        group = tokens.group // patch
    else:
        group = 1
    return Tokens(
        values=values,
        sigmas=reduce(filled(tokens.sigmas[..., None]), "b (n p) 1 -> b n", "max", p=patch),
        positions=reduce(filled(tokens.positions), "b (n p) c -> b n c", "mean", p=patch),
        grid=patch_grid(tokens.grid, patch),
        group=group,
    )


def patch_grid(grid: tuple[int, int, int], patch: int) -> tuple[int, int, int]:
    """Return the grid of tokens for a grid of latents."""
    frames, height, width = grid
    return frames, height, math.ceil(width / patch)


@dataclass(frozen=True)
class Context:
    """Conditions of the whole clip: the prompt, and the video's height, width (pixels) and frame rate."""

    prompt_embeds: Float[Tensor, "B S E"]
    mask: Bool[Tensor, "B S"]
    size: Float[Tensor, "B 3"]


class Rotary(nn.Module):
    """Rotary embedding of (seconds, pixels down, pixels right); positions may be fractions (Su et al. 2021)."""

    frequencies: Tensor

    def __init__(self, head_width: int, config: BackboneConfig) -> None:
        super().__init__()
        space = head_width // 6
        time = head_width // 2 - 2 * space
        axes = [(time, config.periods), (space, config.pixel_periods), (space, config.pixel_periods)]
        frequencies = torch.zeros(head_width // 2, 3)
        row = 0
        for axis, (count, (shortest, longest)) in enumerate(axes):
            exponents = torch.linspace(0, 1, count)
            frequencies[row : row + count, axis] = 2 * math.pi / (shortest * (longest / shortest) ** exponents)
            row += count
        self.register_buffer("frequencies", frequencies, persistent=False)

    def forward(self, positions: Float[Tensor, "B N 3"]) -> Rotation:
        # In BF16 an angle of a hundred radians is off by up to a quarter of one.
        with torch.autocast("cuda" if positions.is_cuda else "cpu", enabled=False):
            angles = (positions.float() @ self.frequencies.T).unsqueeze(1)
        return torch.cos(angles), torch.sin(angles)


class AbsolutePositions(nn.Module):
    """Embeds each token's time, and its place as a fraction of the frame."""

    frequencies: Tensor

    def __init__(self, width: int) -> None:
        super().__init__()
        self.register_buffer("frequencies", math.pi * torch.tensor(POSITION_FREQUENCIES), persistent=False)
        self.embed = nn.Linear(2 * self.frequencies.numel(), width)

    def forward(self, positions: Float[Tensor, "B N 3"], size: Float[Tensor, "B 3"]) -> Float[Tensor, "B N W"]:
        units = F.pad(size[:, None, :2], (1, 0), value=1.0)  # a second, the height and the width
        angles = ((positions / units)[..., None] * self.frequencies).flatten(start_dim=2)
        return self.embed(torch.cat([angles.sin(), angles.cos()], dim=-1))


class SelfAttention(nn.Module):
    backend: str | None = None  # None: the fastest

    def __init__(self, width: int, heads: int) -> None:
        super().__init__()
        self.heads = heads
        self.qkv = nn.Linear(width, 3 * width)
        self.out = nn.Linear(width, width)
        self.q_norm = nn.RMSNorm(width // heads)
        self.k_norm = nn.RMSNorm(width // heads)

    def forward(self, x: Tensor, rope: Rotation) -> Tensor:
        qkv = rearrange(self.qkv(x), "b s (three n d) -> three b n s d", three=3, n=self.heads)
        q, k = rotated(qkv[:2], torch.stack([self.q_norm.weight, self.k_norm.weight]), rope)
        attended = attention(*(rearrange(part, "b n s d -> b s n d") for part in (q, k, qkv[2])), backend=self.backend)
        return self.out(rearrange(attended, "b s n d -> b s (n d)"))


class CrossAttention(nn.Module):
    def __init__(self, width: int, heads: int) -> None:
        super().__init__()
        self.heads = heads
        self.norm = nn.LayerNorm(width)
        self.q = nn.Linear(width, width)
        self.kv = nn.Linear(width, 2 * width)
        self.out = nn.Linear(width, width)
        self.q_norm = nn.RMSNorm(width // heads)
        self.k_norm = nn.RMSNorm(width // heads)

    def forward(self, x: Tensor, text: Tensor, mask: Tensor) -> Tensor:
        """Attend from tokens to which the block has applied `norm`."""
        q = rearrange(self.q(x), "b s (n d) -> b s n d", n=self.heads)
        k, v = rearrange(self.kv(text), "b s (two n d) -> two b s n d", two=2, n=self.heads)
        q = normed_heads(q, self.q_norm.weight)
        k = normed_heads(k, self.k_norm.weight)
        return self.out(rearrange(attention(q, k, v, mask=mask), "b s n d -> b s (n d)"))


class FeedForward(nn.Sequential):
    def __init__(self, width: int, expansion: int) -> None:
        super().__init__(nn.Linear(width, expansion * width), nn.GELU(approximate="tanh"), nn.Linear(expansion * width, width))


class Modulation(nn.Module):
    """Shift, scale and gate for the two halves of a block: the shared timestep embedding plus the block's own table."""

    def __init__(self, width: int, *, gate: float = 0.0) -> None:
        super().__init__()
        table = torch.randn(6, width) * width**-0.5
        table[2::3] += gate
        self.table = nn.Parameter(table)

    def forward(self, time: Float[Tensor, "B N 6 W"]) -> tuple[Tensor, ...]:
        return (time + self.table).unbind(dim=2)


class Prompt(NamedTuple):
    """Prompt embeds, projected to the backbone's width."""

    embeds: Float[Tensor, "B S W"]
    mask: Bool[Tensor, "B S"]

    def padded(self) -> "Prompt":
        """Return it with a multiple of `PROMPT_MULTIPLE` tokens. The added ones are masked."""
        missing = -self.mask.shape[1] % PROMPT_MULTIPLE
        return Prompt(F.pad(self.embeds, (0, 0, 0, missing)), F.pad(self.mask, (0, missing)))


class BlockInputs(NamedTuple):
    """What all blocks of a pass get besides the tokens. `grid` is that of the patches, which cover `columns` latents.

    `latents` are the values of the grid's tokens, and `sigmas` is each latent's noise level. `stem` is for the image layers' head.
    """

    embedded: Float[Tensor, "B N W"]
    time: Float[Tensor, "B N 6 W"]
    rope: Rotation
    prompt: Prompt
    grid: tuple[int, int, int]
    columns: int
    latents: Float[Tensor, "B G C"]
    sigmas: Float[Tensor, "B T H X 1"]
    stem: StemOutputs | None = None

    def select(self, rows: list[int]) -> "BlockInputs":
        """Return what the blocks need for these rows of the batch."""
        cos, sin = self.rope
        embeds, mask = self.prompt
        return self._replace(
            embedded=self.embedded[rows],
            time=self.time[rows],
            rope=(cos[rows], sin[rows]),
            prompt=Prompt(embeds[rows], mask[rows]),
            latents=self.latents[rows],
            sigmas=self.sigmas[rows],
            stem=None,
        )


class AttentionBlock(nn.Module):
    layer_dtype: torch.dtype | None = None  # where the layers are narrower than the tokens

    def __init__(self, config: BackboneConfig) -> None:
        super().__init__()
        self.skip = config.skip
        self.modulation = Modulation(config.width, gate=config.initial_gate)
        self.self_attention = SelfAttention(config.width, config.heads)
        self.cross_attention = CrossAttention(config.width, config.heads)
        self.cross_gate = nn.Parameter(torch.full((config.width,), config.initial_gate)) if config.cross_gate else None
        self.feed_forward = FeedForward(config.width, config.feed_forward)

    def forward(self, x: Tensor, time: Tensor, rope: Rotation, prompt: Prompt, scales: Tensor | None) -> Tensor:
        shift1, scale1, gate1, shift2, scale2, gate2 = self.modulation(time)
        gate1 = gate1 if scales is None else gate1 * scales[:, None, None]
        dtype = self.layer_dtype
        norm = self.cross_attention.norm
        update = self.self_attention(modulated(x, shift1, scale1, dtype), rope)
        h, normal = added_and_normed(x, gate1, update, norm.weight, norm.bias, dtype)
        update = self.cross_attention(normal, prompt.embeds, prompt.mask)
        cross_gate = None if self.cross_gate is None else self.cross_gate.expand_as(gate2)
        h, normal = added_and_modulated(h, cross_gate, update, shift2, scale2, dtype)
        del update  # the feed-forward takes the most memory
        return ended(x, h, gate2, self.feed_forward(normal), self.skip)


class ConvolutionBlock(nn.Module):
    """A 3x3x3 convolution over the grid, then a feed-forward. Guide tokens have no place in the grid and skip the convolution."""

    layer_dtype: torch.dtype | None = None

    def __init__(self, config: BackboneConfig) -> None:
        super().__init__()
        self.skip = config.skip
        self.modulation = Modulation(config.width, gate=config.initial_gate)
        self.convolution = Conv3d(config.width, config.width, 3, padding=1)
        self.feed_forward = FeedForward(config.width, config.feed_forward)

    def forward(self, x: Tensor, time: Tensor, grid: tuple[int, int, int]) -> Tensor:
        shift1, scale1, gate1, shift2, scale2, gate2 = self.modulation(time)
        dtype = self.layer_dtype
        update = self._convolve(modulated(x, shift1, scale1, dtype), grid)
        h, normal = added_and_modulated(x, gate1, update, shift2, scale2, dtype)
        del update
        return ended(x, h, gate2, self.feed_forward(normal), self.skip)

    def _convolve(self, x: Tensor, grid: tuple[int, int, int]) -> Tensor:
        t, h, w = grid
        size = t * h * w
        volume = rearrange(x[:, :size], "b (t h w) c -> b c t h w", t=t, h=h, w=w)
        tokens = F.silu(rearrange(self.convolution(volume), "b c t h w -> b (t h w) c"))
        guides = x.shape[1] - size
        return F.pad(tokens, (0, 0, 0, guides)) if guides else tokens


class TimeEmbedding(nn.Module):
    """Embeds each token's noise level and the video's size and frame rate; returns the modulation that all blocks share."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.features = 128
        self.sigma = nn.Sequential(nn.Linear(self.features, width), nn.SiLU(), nn.Linear(width, width))
        self.size = nn.Sequential(nn.Linear(3 * self.features, width), nn.SiLU(), nn.Linear(width, width))
        self.to_modulation = nn.Linear(width, 6 * width)

    def forward(self, sigmas: Tensor, size: Tensor, pooled_text: Float[Tensor, "B W"] | None = None) -> tuple[Tensor, Tensor]:
        sized = self.size(self._waves(torch.log2(size) * 100).flatten(start_dim=1))
        embedded = F.silu(self.sigma(self._waves(sigmas * 1000)) + sized[:, None])
        if pooled_text is not None:
            embedded = embedded + pooled_text[:, None]
        return embedded, rearrange(self.to_modulation(embedded), "b n (six w) -> b n six w", six=6)

    def _waves(self, x: Tensor) -> Tensor:
        """Sinusoidal features of `x` (about 0 to 1000) at geometric frequencies (Vaswani et al. 2017)."""
        half = self.features // 2
        frequencies = torch.exp(-math.log(10_000) * torch.arange(half, device=x.device) / half)
        angles = x.float()[..., None] * frequencies
        return torch.cat([angles.cos(), angles.sin()], dim=-1)


class HybridBackbone(nn.Module):
    """Predicts the velocity (noise - data) of every latent of the grid.

    Much of a velocity is the noise in its own latent. Where a token has nearly as many numbers as the backbone is wide, carrying that
    through the blocks would leave little room for anything else. So `passed` weights each channel by the noise level, beside them.
    With `predicts_clean`, the output layers give clean latents and their variance instead, from which that weight follows.
    """

    def __init__(self, config: BackboneConfig) -> None:
        super().__init__()
        self.config = config
        width = config.width
        numbers = config.patch * config.latent_channels
        self.rotary = Rotary(width // config.heads, config)
        self.time = TimeEmbedding(width)
        self.text = nn.Linear(config.text_width, width)
        self.enter = nn.Linear(numbers, width)
        self.attention_blocks = nn.ModuleList([AttentionBlock(config) for _ in range(config.attention_blocks)])
        self.convolution_blocks = nn.ModuleList([ConvolutionBlock(config) for _ in range(config.convolution_blocks)])
        self.leave_modulation = nn.Linear(width, 2 * width)
        self.leave = nn.Linear(width, numbers)
        self.passed = nn.Linear(width, numbers) if config.passes_latents and not config.predicts_clean else None
        self.leave_variance = nn.Linear(width, numbers) if config.predicts_clean else None
        self.pool = nn.Linear(config.text_width, width) if config.pooled_text else None
        self.absolute = AbsolutePositions(width) if config.absolute_positions else None
        self.image = ImageLayers(config.latent_channels, embedding_width=width) if config.image_layers else None
        if config.image_layers:
            self.from_stem = nn.Linear(config.patch * FEATURES, width, bias=False)
            self.to_head = nn.Linear(width, config.patch * FEATURES, bias=False)
        # At first the output layers give zero, which keeps early training stable.
        for layer in filter(None, (self.time.to_modulation, self.leave_modulation, self.leave, self.passed, self.leave_variance)):
            nn.init.zeros_(layer.weight)
            nn.init.zeros_(layer.bias)

    def forward(
        self, tokens: Tokens, context: Context, self_attention_scales: Float[Tensor, "B K"] | None = None
    ) -> Float[Tensor, "B G C"]:
        """`self_attention_scales` weights each attention block's self-attention, one row per sample; None means all of it."""
        x, shared = self.begin(tokens, context)
        x = self.relate(0, x, shared, self_attention_scales)
        return self.end(self.after_first(x, shared, self_attention_scales), shared)

    def begin(self, tokens: Tokens, context: Context) -> tuple[Float[Tensor, "B N W"], BlockInputs]:
        """Return the tokens at the backbone's width, and what all blocks share."""
        given = tokens
        columns = tokens.grid[2]
        tokens = merge_into_patches(tokens, self.config.patch)
        sigmas = tokens.sigmas[:, :: tokens.group]
        if sigmas.device.type in SYNCHRONOUS_DEVICE_TYPES and bool((sigmas == sigmas[:, :1]).all()):
            sigmas = sigmas[:, :1]  # without pins all tokens share a noise level, and what is made of it
        embedded, time = self.time(sigmas, context.size, None if self.pool is None else self.pool(_mean_embeds(context)))
        prompt = Prompt(self.text(context.prompt_embeds), context.mask)
        if prompt.embeds.is_cuda:
            prompt = prompt.padded()
        size = math.prod(tokens.grid)
        x = self.enter(tokens.values)
        if self.absolute is not None:
            x = x + self.absolute(tokens.positions, context.size)
        stem = None
        if self.image is not None:
            modulation = self._per_latent(self.image.modulation(embedded), tokens, columns=columns)
            features, stem = self.image.stem(given.values[:, : math.prod(given.grid)].unflatten(1, given.grid), modulation)
            in_rows = pad_rows_to_patches(features.flatten(1, 3), width=columns, patch=self.config.patch)
            x = x + F.pad(self.from_stem(in_rows.reshape(len(x), size, -1)), (0, 0, 0, x.shape[1] - size))  # guides have no image
        if self.config.input_scale != 1:
            x = x * self.config.input_scale
        rope = self.rotary(tokens.positions)
        levels = given.sigmas[:, : math.prod(given.grid), None].unflatten(1, given.grid)
        return x, BlockInputs(embedded, time, rope, prompt, tokens.grid, columns, tokens.values[:, :size], levels, stem)

    def _per_latent(self, by_group: Float[Tensor, "B G C"], tokens: Tokens, *, columns: int) -> PerLatent:
        """Spread the values of groups of tokens over the grid of latents, with as few copies as broadcasting allows."""
        frames, height, width = tokens.grid
        if by_group.shape[1] == 1:
            return by_group[:, :, None, None]
        if tokens.group % (height * width) == 0:
            return by_group.repeat_interleave(tokens.group // (height * width), dim=1)[:, :frames, None, None]
        by_token = by_group.repeat_interleave(tokens.group, dim=1)[:, : frames * height * width].unflatten(1, tokens.grid)
        return by_token.repeat_interleave(self.config.patch, dim=3)[:, :, :, :columns]

    def relate(self, index: int, x: Tensor, shared: BlockInputs, self_attention_scales: Float[Tensor, "B K"] | None = None) -> Tensor:
        """Apply one attention block."""
        scales = None if self_attention_scales is None else self_attention_scales[:, index]
        return self.attention_blocks[index](x, shared.time, shared.rope, shared.prompt, scales)

    def after_first(self, x: Tensor, shared: BlockInputs, self_attention_scales: Float[Tensor, "B K"] | None = None) -> Tensor:
        """Apply all blocks after the first."""
        for index in range(1, len(self.attention_blocks)):
            x = self.relate(index, x, shared, self_attention_scales)
        return self.convolve(x, shared)

    def convolve(self, x: Tensor, shared: BlockInputs) -> Tensor:
        """Apply the convolution blocks."""
        for block in self.convolution_blocks:
            x = block(x, shared.time, shared.grid)
        return x

    def end(self, x: Float[Tensor, "B N W"], shared: BlockInputs) -> Float[Tensor, "B G C"]:
        """Predict the velocity of the grid's latents from the last block's result."""
        size = math.prod(shared.grid)
        groups = math.ceil(shared.embedded.shape[1] * size / x.shape[1])  # without those of guides
        embedded = shared.embedded[:, :groups]
        shift, scale = self.leave_modulation(embedded).chunk(2, dim=-1)
        normal = modulated(x[:, :size], shift, scale)
        output = self.leave(normal)
        if self.passed is not None:
            by_group = rearrange(shared.latents, "b (g n) c -> b g n c", g=groups) * self.passed(embedded)[:, :, None]
            output = output + rearrange(by_group, "b g n c -> b (g n) c")
        output = self._on_latents(output, shared)
        if self.image is not None and shared.stem is not None:
            output = output + self.image.head(self._on_latents(self.to_head(normal), shared), shared.stem)
        if self.leave_variance is not None:
            output = expected_velocity(
                self._on_latents(shared.latents, shared),
                sigmas=shared.sigmas,
                mean=output,
                log_variance=self._on_latents(self.leave_variance(normal), shared).float() + INITIAL_LOG_VARIANCE,
            )
        return output.flatten(1, 3)

    def _on_latents(self, by_token: Float[Tensor, "B N P"], shared: BlockInputs) -> Float[Tensor, "B T H W C"]:
        """Divide the numbers of each token among its latents."""
        frames, height, _ = shared.grid
        return rearrange(by_token, "b (t h w) (p c) -> b t h (w p) c", t=frames, h=height, p=self.config.patch)[:, :, :, : shared.columns]


def _mean_embeds(context: Context) -> Float[Tensor, "B E"]:
    mask = context.mask[..., None]
    return (context.prompt_embeds * mask).sum(dim=1) / mask.sum(dim=1).clamp(min=1)
