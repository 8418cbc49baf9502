"""Define the causal video VAE, which encodes frames as latents and decodes them again.

It compresses space 16 times and time 4 times. The first frame gets its own latent frame, and so does each later group of
four frames: 4k + 1 frames give k + 1 latent frames. Layers look back a fixed distance and never ahead, so decoding in
chunks with a `History` gives exactly the same frames as decoding all at once.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.models.aiprod_v2.deblocking import deblock_
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.models.aiprod_v2.restorer import Restorer
from aiprod_components.models.configs import Stride, VideoVAEConfig

MIN_LOGVAR = -20


class Posterior(NamedTuple):
    """A Gaussian over latents with independent components."""

    mu: Float[Tensor, "B C T H W"]
    logvar: Float[Tensor, "B C T H W"]

    def sample(self, noise: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B C T H W"]:
        return self.mu + noise * torch.exp(0.5 * self.logvar)

    def kl(self) -> Float[Tensor, ""]:
        """KL divergence from the standard normal, averaged over all components (Kingma & Welling 2013, appendix B)."""
        return -0.5 * torch.mean(1 + self.logvar - self.mu.square() - self.logvar.exp())


class History:
    """Caches the last frames that each layer saw, so that a clip can be processed in chunks. Use a new one for each clip."""

    def __init__(self) -> None:
        self._past: dict[nn.Module, Tensor] = {}

    def window(self, layer: nn.Module, x: Tensor, *, start: Tensor, keep: int) -> Tensor:
        """Prepend the cached frames of `layer` to the chunk `x`, and return the joined frames.

        The last `keep` of the joined frames are cached for the next chunk. For the first chunk nothing is cached yet,
        so the frames `start` are prepended instead.
        """
        seen = torch.cat([self._past.get(layer, start), x], dim=2)
        # Cloned, since a view would keep the whole chunk's activations in memory.
        self._past[layer] = seen[:, :, max(seen.shape[2] - keep, 0) :].clone()
        return seen

    def is_first(self, layer: nn.Module, x: Tensor) -> bool:
        """Return whether this is the first chunk that `layer` processes. Later calls for the layer return False."""
        first = layer not in self._past
        # An empty tensor marks the layer as seen. It is a new tensor, since a view of `x` would keep `x` in memory.
        self._past[layer] = x.new_empty(0)
        return first


class CausalConv3d(Conv3d):
    """A convolution that sees no later frames. Before the first frame it sees copies of that frame."""

    bias: Tensor  # pyright: ignore[reportIncompatibleVariableOverride]  # never None here

    def __init__(self, in_channels: int, out_channels: int, *, kernel: Stride = (3, 3, 3), stride: Stride = (1, 1, 1)) -> None:
        space = ((kernel[1] - stride[1] + 1) // 2, (kernel[2] - stride[2] + 1) // 2)
        super().__init__(in_channels, out_channels, kernel, stride, padding=(0, *space))
        # Keeps the variance and starts without bias: PyTorch's default biases dominate flat images, and training stalls.
        nn.init.kaiming_normal_(self.weight, nonlinearity="linear")
        nn.init.zeros_(self.bias)

    def forward(self, x: Tensor, history: History) -> Tensor:  # pyright: ignore[reportIncompatibleMethodOverride]
        kernel = self.kernel_size[0]
        stride = self.stride[0]
        if kernel > 1:
            # Both in the same memory format; otherwise `cat` would copy the whole clip into the slower one.
            start = x[:, :, :1].repeat(1, 1, kernel - 1, 1, 1).contiguous(memory_format=torch.channels_last_3d)
            x = history.window(self, x.contiguous(memory_format=torch.channels_last_3d), start=start, keep=kernel - stride)
        return super().forward(x)


class ChannelNorm(nn.LayerNorm):
    """Layer norm over the channels of each position. Statistics over space or time would make tiles and chunks differ from the whole."""

    def forward(self, x: Tensor) -> Tensor:  # pyright: ignore[reportIncompatibleMethodOverride]  # a shorter name
        return rearrange(super().forward(rearrange(x, "b c t h w -> b t h w c")), "b t h w c -> b c t h w")


class ResidualBlock(nn.Module):
    def __init__(self, channels: int) -> None:
        super().__init__()
        self.norm1 = ChannelNorm(channels)
        self.conv1 = CausalConv3d(channels, channels)
        self.norm2 = ChannelNorm(channels)
        self.conv2 = CausalConv3d(channels, channels)
        nn.init.zeros_(self.conv2.weight)

    def forward(self, x: Tensor, history: History) -> Tensor:
        h = self.conv1(F.silu(self.norm1(x)), history)
        return x + self.conv2(F.silu(self.norm2(h)), history)


class Downsample(nn.Module):
    """A strided convolution plus a shortcut that averages space-to-channel groups (DC-AE, Chen et al. 2024)."""

    def __init__(self, in_channels: int, out_channels: int, *, stride: Stride) -> None:
        super().__init__()
        self.stride = stride
        self.out_channels = out_channels
        # Kernels as specified: 4 where the convolution strides, 3 in time where it does not.
        self.convolution = CausalConv3d(in_channels, out_channels, kernel=(4 if stride[0] == 2 else 3, 4, 4), stride=stride)

    def forward(self, x: Tensor, history: History) -> Tensor:
        st, sh, sw = self.stride
        padded = torch.cat([x[:, :, :1], x], dim=2) if st == 2 and history.is_first(self, x) else x
        grouped = rearrange(padded, "b c (t st) (h sh) (w sw) -> b (c st sh sw) t h w", st=st, sh=sh, sw=sw)
        return self.convolution(x, history) + reduce(grouped, "b (o g) t h w -> b o t h w", "mean", o=self.out_channels)


class Upsample(nn.Module):
    """Channel-to-space upsampling plus a nearest-neighbour shortcut. The first latent frame becomes a single frame."""

    def __init__(self, in_channels: int, out_channels: int, *, stride: Stride) -> None:
        super().__init__()
        self.stride = stride
        expanded = out_channels * stride[0] * stride[1] * stride[2]
        self.copies = expanded // in_channels
        self.expand = CausalConv3d(in_channels, expanded, kernel=(1, 1, 1))

    def forward(self, x: Tensor, history: History) -> Tensor:
        st, sh, sw = self.stride
        # Channels stay last in memory, where the norms and convolutions that follow need them.
        expanded = rearrange(self.expand(x, history), "b (c n) t h w -> b t h w c n", n=self.copies)
        x = (expanded + rearrange(x, "b c t h w -> b t h w c 1")).flatten(start_dim=4)
        x = rearrange(x, "b t h w (c st sh sw) -> b (t st) (h sh) (w sw) c", st=st, sh=sh, sw=sw)
        x = rearrange(x, "b t h w c -> b c t h w")
        return x[:, :, st - 1 :] if history.is_first(self, x) else x


class TemporalAttention(nn.Module):
    """Attention of each position to itself in the last `window` latent frames, with a residual connection."""

    def __init__(self, channels: int, *, heads: int, window: int) -> None:
        super().__init__()
        self.heads = heads
        self.window = window
        self.norm = ChannelNorm(channels)
        self.qkv = nn.Linear(channels, 3 * channels)
        self.out = nn.Linear(channels, channels)
        self.age_bias = nn.Parameter(torch.zeros(heads, window))

    def forward(self, x: Tensor, history: History) -> Tensor:
        h = self.norm(x)
        seen = history.window(self, h, start=h[:, :, :0], keep=self.window - 1)
        batch = x.shape[0]
        height = x.shape[3]
        q, k, v = self.qkv(rearrange(seen, "b c t h w -> (b h w) t c")).chunk(3, dim=-1)
        q, k, v = (rearrange(part, "s t (n d) -> s n t d", n=self.heads) for part in (q[:, -x.shape[2] :], k, v))
        attended = F.scaled_dot_product_attention(q, k, v, attn_mask=self._mask(q.shape[2], k.shape[2]).to(q.dtype))
        attended = self.out(rearrange(attended, "s n t d -> s t (n d)"))
        return x + rearrange(attended, "(b h w) t c -> b c t h w", b=batch, h=height)

    def _mask(self, queries: int, keys: int) -> Float[Tensor, "N Q K"]:
        steps = torch.arange(keys, device=self.age_bias.device)
        age = steps[keys - queries :, None] - steps[None, :]
        bias = self.age_bias[:, age.clamp(0, self.window - 1)]
        return bias.masked_fill((age < 0) | (age >= self.window), float("-inf"))


class Encoder(nn.Module):
    def __init__(self, config: VideoVAEConfig) -> None:
        super().__init__()
        first, *_ = config.widths
        self.levels = nn.ModuleList([CausalConv3d(3, first, kernel=(3, 4, 4), stride=config.strides[0])])
        for level, width in enumerate(config.widths):
            if level > 0:
                self.levels.append(Downsample(config.widths[level - 1], width, stride=config.strides[level]))
            self.levels.extend(ResidualBlock(width) for _ in range(config.residual_blocks[level]))
        self.norm = ChannelNorm(config.widths[-1])
        self.mu = CausalConv3d(config.widths[-1], config.latent_channels, kernel=(1, 1, 1))
        self.logvar = CausalConv3d(config.widths[-1], config.latent_channels, kernel=(1, 1, 1))
        # Starts with a very small variance: with unit variance the decoder sees only noise and learns to ignore it.
        nn.init.zeros_(self.logvar.weight)
        nn.init.constant_(self.logvar.bias, -6.0)

    def forward(self, x: Tensor, history: History) -> Posterior:
        for layer in self.levels:
            x = layer(x, history)
        x = F.silu(self.norm(x))
        return Posterior(self.mu(x, history).float(), self.logvar(x, history).float().clamp(MIN_LOGVAR, 10))


class Decoder(nn.Module):
    def __init__(self, config: VideoVAEConfig) -> None:
        super().__init__()
        self.attention = TemporalAttention(config.latent_channels, heads=config.attention_heads, window=config.attention_window)
        self.levels = nn.ModuleList([CausalConv3d(config.latent_channels, config.widths[-1])])
        for level in reversed(range(len(config.widths))):
            width = config.widths[level]
            self.levels.extend(ResidualBlock(width) for _ in range(config.residual_blocks[level]))
            if level > 0:
                self.levels.append(Upsample(width, config.widths[level - 1], stride=config.strides[level]))
        self.norm = ChannelNorm(config.widths[0])
        self.smooth = CausalConv3d(config.widths[0], config.widths[0])
        self.pixel_stride = config.strides[0]
        self.to_pixels = CausalConv3d(config.widths[0], 3 * self.pixel_stride[1] * self.pixel_stride[2], kernel=(1, 1, 1))

    def forward(self, z: Tensor, history: History, *, last: int | None = None) -> Tensor:
        """With `last`, return only that many frames from the end. No layer then computes frames that do not reach them."""
        x = self.attention(z, history)
        layers = [*self.levels, self.smooth]
        for index, layer in enumerate(self.levels):
            x = layer(_reaching(x, layers[index:], last=last), history)
        x = self.smooth(F.silu(self.norm(_reaching(x, [self.smooth], last=last))), history)
        _, sh, sw = self.pixel_stride
        pixels = self.to_pixels(F.silu(_reaching(x, [], last=last)), history)
        return torch.sigmoid(rearrange(pixels, "b (c sh sw) t h w -> b c t (h sh) (w sw)", sh=sh, sw=sw).float())


def _reaching(x: Tensor, layers: Sequence[nn.Module], *, last: int | None) -> Tensor:
    """Return the frames of `x` on which the `last` frames after these layers depend."""
    if last is None:
        return x
    for layer in reversed(layers):
        if isinstance(layer, Upsample):
            last = math.ceil((last - 1) / layer.stride[0]) + 1
        else:
            last += sum(each.kernel_size[0] - 1 for each in layer.modules() if isinstance(each, CausalConv3d))
    return x[:, :, -last:]


class PixelFilter(nn.Module):
    """Sharpens the frames of a linear code, in cells of a latent frame and 4x4 pixels. Models of format 6 have it for a `Restorer`."""

    SIDE = 4
    BLOCKS = 2

    def __init__(self, width: int, *, time: int) -> None:
        super().__init__()
        self.cell = {"i": time, "j": self.SIDE, "k": self.SIDE}
        numbers = 3 * math.prod(self.cell.values())
        self.enter = CausalConv3d(numbers, width, kernel=(1, 1, 1))
        self.firsts = nn.ModuleList(CausalConv3d(width, width, kernel=(1, 3, 3)) for _ in range(self.BLOCKS))
        seconds = [CausalConv3d(width, width, kernel=(2, 3, 3)) for _ in range(self.BLOCKS)]
        self.seconds = nn.ModuleList(seconds)
        self.leave = CausalConv3d(width, numbers, kernel=(1, 1, 1))
        for layer in (*seconds, self.leave):
            nn.init.zeros_(layer.weight)

    def forward(self, frames: Float[Tensor, "B 3 T H W"], history: History) -> Float[Tensor, "B 3 T H W"]:
        cells = rearrange(frames, "b c (t i) (h j) (w k) -> b t h w (i j k c)", **self.cell)
        x = self.enter(rearrange(cells, "b t h w n -> b n t h w"), history)
        for first, second in zip(self.firsts, self.seconds, strict=True):
            x = x + second(F.relu(first(x, history)), history)
        correction = rearrange(self.leave(x, history), "b (i j k c) t h w -> b c (t i) (h j) (w k)", **self.cell)
        return frames.add(correction, alpha=0.5)


class VideoVAE(nn.Module):
    """Encodes frames in [0, 1] to latents and back. Outside the VAE, latents are normalized per channel: (mean - `mean`) / `std`."""

    mean: Tensor
    std: Tensor

    def __init__(self, config: VideoVAEConfig) -> None:
        super().__init__()
        self.config = config
        self.encoder = Encoder(config) if config.networks else None
        self.decoder = Decoder(config) if config.networks else None
        self.register_buffer("mean", torch.zeros(config.latent_channels))
        self.register_buffer("std", torch.ones(config.latent_channels))
        self.linear = None
        self.filter = None
        self.restorer = None
        if config.linear_code:
            time, space = config.compression
            self.linear = LinearCode(config.latent_channels, time=time, space=space)
            self.filter = PixelFilter(config.latent_channels // 2, time=time) if config.pixel_filter else None
            self.restorer = Restorer(config.restorer_width, time=time) if config.restorer_width else None
            if self.encoder is not None and self.decoder is not None:  # they add nothing at first
                nn.init.zeros_(self.encoder.mu.weight)
                nn.init.zeros_(self.decoder.to_pixels.weight)

    def posterior(self, frames: Float[Tensor, "B 3 T H W"], history: History | None = None) -> Posterior:
        """Encode frames to a distribution over raw latents. T is 4k + 1 at the start of a stream, then 4k; sides are multiples of 16."""
        history = history or History()
        centred = 2 * frames - 1
        if self.linear is None:
            assert self.encoder is not None
            return self.encoder(centred, history)
        codes = self.linear.encode(centred, is_first=history.is_first(self.linear, centred))
        if self.encoder is None:
            return Posterior(codes, torch.full_like(codes, MIN_LOGVAR))
        learnt = self.encoder(centred, history)
        return Posterior(learnt.mu + codes, learnt.logvar)

    def encode(self, frames: Float[Tensor, "B 3 T H W"], history: History | None = None) -> Float[Tensor, "B C t h w"]:
        """Encode frames in [0, 1] to normalized latents."""
        return (self.posterior(frames, history).mu - self._per_channel(self.mean)) / self._per_channel(self.std)

    def decode(
        self, latents: Float[Tensor, "B C t h w"], history: History | None = None, *, last: int | None = None
    ) -> Float[Tensor, "B 3 T H W"]:
        """Decode normalized latents to frames in [0, 1]: all of them, or only the `last` frames, which takes less time."""
        frames = self._frames(latents * self._per_channel(self.std) + self._per_channel(self.mean), history or History(), last=last)
        if self.restorer is not None:
            deblock_(frames, side=self.config.compression[1])
        return frames if self.linear is None else frames.clamp_(0, 1)

    def forward(self, frames: Float[Tensor, "B 3 T H W"], noise: Float[Tensor, "B C t h w"]) -> tuple[Tensor, Posterior]:
        """For training: return the reconstruction from a latent sample drawn with `noise`, and the posterior."""
        posterior = self.posterior(frames)
        return self._frames(posterior.sample(noise), History()), posterior

    def _frames(self, z: Tensor, history: History, *, last: int | None = None) -> Tensor:
        """Decode raw latents. With a linear code the frames can leave [0, 1]: clipping them would end their gradients."""
        if self.linear is None:
            assert self.decoder is not None
            return self.decoder(z, history, last=last)
        coded = self.linear.decode(z, is_first=False)  # with the copies of a first frame, which are cut off below
        if self.filter is not None:
            coded = self.filter(coded, history)
        if self.restorer is not None:
            coded = self.restorer(coded, self.linear)
        if self.decoder is None:
            coded = coded[:, :, self.linear.time - 1 :] if history.is_first(self, z) else coded
            return (coded if last is None else coded[:, :, -last:]) / 2 + 0.5
        learnt = self.decoder(z, history, last=last)
        return learnt.add(coded[:, :, -learnt.shape[2] :], alpha=0.5)  # the sigmoid's middle is the code's zero

    @staticmethod
    def _per_channel(statistic: Tensor) -> Tensor:
        return rearrange(statistic, "c -> c 1 1 1")
