"""Estimate optical flow with RAFT (Teed & Deng 2020). Weights have the names and shapes of torchvision's `raft_large` and `raft_small`.

Both frames are encoded as features, and each position of the first frame is correlated with each position of the second.
A second encoder computes "context" features of the first frame. A recurrent block then refines a coarse flow from the
correlations and the context. At the end, the flow is upsampled to every pixel.
"""

import math
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

import torch
import torch.nn.functional as F
from einops import einsum, rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.models.configs import RAFTConfig

STRIDE = 8  # the feature map is this many times smaller than the frame; a "position" is one of its cells
UPDATES = 12  # iterations of the recurrent block
# The flow is upsampled with predicted weights, which RAFT calls the "mask". Scaling the mask by this factor keeps its
# gradients small compared with the flow's gradients.
MASK_SCALE = 0.25
Norm = type[nn.Module]


@dataclass(frozen=True)
class FlowState:
    """The state of the recurrent block: the coarse flow, in units of `STRIDE` pixels, and the hidden state.

    In the shapes, `h` and `w` are the sides of the feature map, and `D` is the number of hidden channels.
    """

    flow: Float[Tensor, "B 2 h w"]
    hidden: Float[Tensor, "B D h w"]


class RAFT(nn.Module):
    """The RAFT network, in the size that its config gives."""

    def __init__(self, config: RAFTConfig) -> None:
        super().__init__()
        self.config = config
        self.feature_encoder = Encoder(config.feature_widths, norm=nn.InstanceNorm2d, is_bottleneck=config.bottleneck)
        context_norm = nn.BatchNorm2d if config.context_norm else nn.Identity
        self.context_encoder = Encoder(config.context_widths, norm=context_norm, is_bottleneck=config.bottleneck)
        self.update_block = UpdateBlock(config)
        self.mask_predictor = MaskPredictor(config.hidden, config.mask_width) if config.mask_width else None

    @property
    def shortest_side(self) -> int:
        """The min side of a frame in pixels.

        The correlations are computed at `levels` scales, each half as fine as the one before, and the coarsest needs
        a side of two positions. With 4 levels, the sides are thus at least 16, 8, 4 and 2 positions.
        """
        return STRIDE * 2**self.config.levels

    def forward(self, first: Float[Tensor, "B 3 H W"], second: Float[Tensor, "B 3 H W"], *, updates: int = UPDATES) -> Tensor:
        """Return the flow from `first` to `second`: each pixel's displacement to the right and down, in pixels.

        Frames are in [0, 1]; their sides are multiples of `STRIDE`, and not shorter than `shortest_side`.
        """
        first_features, second_features = self.encode(torch.cat([first, second])).chunk(2)
        *_, last_state = self.states(first_features, second_features, first, updates=updates)
        return self.enlarge(last_state)

    def encode(self, frames: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"]:
        """Return the features by which positions of different frames are matched."""
        return self.feature_encoder(2 * frames - 1)

    def states(self, features: Tensor, others: Tensor, frames: Tensor, *, updates: int = UPDATES) -> Iterator[FlowState]:
        """Yield the state after each update. The flow leads from `frames`, whose features are `features`, to the
        frames of `others`.
        """
        hidden, context = self.context_encoder(2 * frames - 1).split([self.config.hidden, self.config.context], dim=1)
        hidden = hidden.tanh()
        context = context.relu()
        matches = Correlation(features, others, levels=self.config.levels, radius=self.config.radius)
        flow = torch.zeros_like(features[:, :2], dtype=torch.float32)
        for _ in range(updates):
            flow = flow.detach()  # each update learns to correct what it is given
            hidden, change = self.update_block(hidden, context, matches.around(flow), flow)
            flow = flow + change
            yield FlowState(flow, hidden)

    def enlarge(self, state: FlowState) -> Float[Tensor, "B 2 H W"]:
        """Return the flow of every pixel: a mean of the nine positions around it with learned weights, or bilinear without these."""
        flow = STRIDE * state.flow
        if self.mask_predictor is None:
            return F.interpolate(flow, scale_factor=STRIDE, mode="bilinear", align_corners=True)
        height, width = flow.shape[2:]
        mask = rearrange(self.mask_predictor(state.hidden), "b (n p q) h w -> b n p q h w", p=STRIDE, q=STRIDE).float().softmax(dim=1)
        near = rearrange(F.unfold(flow, 3, padding=1), "b (c n) (h w) -> b c n h w", c=2, h=height, w=width)
        return rearrange(einsum(mask, near, "b n p q h w, b c n h w -> b c p q h w"), "b c p q h w -> b c (h p) (w q)")


class Correlation:
    """How well the positions of one frame match those of another, at `levels` scales, each half as fine as the one before."""

    def __init__(self, features: Float[Tensor, "B C h w"], others: Float[Tensor, "B C h w"], *, levels: int, radius: int) -> None:
        matches = einsum(features, others, "b c h w, b c y x -> b h w y x") / math.sqrt(features.shape[1])
        self._levels = [rearrange(matches, "b h w y x -> (b h w) 1 y x")]
        for _ in range(levels - 1):
            self._levels.append(F.avg_pool2d(self._levels[-1], 2))
        steps = torch.arange(-radius, radius + 1, device=features.device, dtype=torch.float32)
        self._window = torch.stack(torch.meshgrid(steps, steps, indexing="ij"), dim=-1)  # right first, then down

    def around(self, flow: Float[Tensor, "B 2 h w"]) -> Float[Tensor, "B N h w"]:
        """Return the matches in a window around the place that each position has moved to, at every scale."""
        batch, _, height, width = flow.shape
        down, right = (torch.arange(side, device=flow.device) for side in (height, width))
        places = flow + torch.stack(torch.meshgrid(right, down, indexing="xy"))
        centres = rearrange(places, "b xy h w -> (b h w) 1 1 xy")
        found: list[Tensor] = []
        for level, matches in enumerate(self._levels):
            last = torch.tensor([matches.shape[3] - 1, matches.shape[2] - 1], device=flow.device)
            grid = 2 * (centres / 2**level + self._window) / last - 1
            found.append(F.grid_sample(matches, grid.to(matches.dtype), align_corners=True))
        return rearrange(torch.cat(found, dim=1), "(b h w) n i j -> b (n i j) h w", b=batch, h=height, w=width)


def _layer(inputs: int, outputs: int, kernel: int, *, stride: int = 1, norm: Norm = nn.Identity) -> nn.Sequential:
    """Return a convolution that keeps the size at stride 1, its norm, and a ReLU."""
    return nn.Sequential(nn.Conv2d(inputs, outputs, kernel, stride, kernel // 2), norm(outputs), nn.ReLU())


class ResidualBlock(nn.Sequential):
    """Two convolutions of 3x3, or a bottleneck around one, and a shortcut."""

    def __init__(self, inputs: int, outputs: int, *, stride: int, norm: Norm, is_bottleneck: bool) -> None:
        narrow = outputs // 4
        layers = (
            [
                _layer(inputs, narrow, 1, norm=norm),
                _layer(narrow, narrow, 3, stride=stride, norm=norm),
                _layer(narrow, outputs, 1, norm=norm),
            ]
            if is_bottleneck
            else [_layer(inputs, outputs, 3, stride=stride, norm=norm), _layer(outputs, outputs, 3, norm=norm)]
        )
        shortcut = nn.Identity() if stride == 1 else _layer(inputs, outputs, 1, stride=stride, norm=norm)[:2]
        named = {f"convnormrelu{number}": layer for number, layer in enumerate(layers, start=1)}
        super().__init__(OrderedDict(**named, downsample=shortcut))

    def forward(self, x: Tensor) -> Tensor:  # pyright: ignore[reportIncompatibleMethodOverride]
        *layers, shortcut = self.children()
        y = x
        for layer in layers:
            y = layer(y)
        return F.relu(shortcut(x) + y)


class Encoder(nn.Sequential):
    """Reduces frames to an eighth of their sides."""

    def __init__(self, widths: tuple[int, ...], *, norm: Norm, is_bottleneck: bool) -> None:
        stem, *levels, outputs = widths
        parts: dict[str, nn.Module] = {"convnormrelu": _layer(3, stem, 7, stride=2, norm=norm)}
        for number, (before, width) in enumerate(pairwise([stem, *levels]), start=1):
            first = ResidualBlock(before, width, stride=1 if number == 1 else 2, norm=norm, is_bottleneck=is_bottleneck)
            second = ResidualBlock(width, width, stride=1, norm=norm, is_bottleneck=is_bottleneck)
            parts[f"layer{number}"] = nn.Sequential(first, second)
        super().__init__(OrderedDict(**parts, conv=nn.Conv2d(levels[-1], outputs, 1)))


class MotionEncoder(nn.Module):
    """Reads the matches around the present flow, and the flow itself, which it passes on as well."""

    def __init__(self, config: RAFTConfig) -> None:
        super().__init__()
        matches = config.levels * (2 * config.radius + 1) ** 2
        first, *rest = config.correlation_widths
        self.convcorr1 = _layer(matches, first, 1)
        self.convcorr2 = _layer(first, rest[0], 3) if rest else nn.Identity()
        self.convflow1 = _layer(2, config.flow_widths[0], 7)
        self.convflow2 = _layer(*config.flow_widths, 3)
        self.conv = _layer(config.correlation_widths[-1] + config.flow_widths[1], config.motion_width - 2, 3)

    def forward(self, matches: Tensor, flow: Tensor) -> Tensor:
        read = torch.cat([self.convcorr2(self.convcorr1(matches)), self.convflow2(self.convflow1(flow))], dim=1)
        return torch.cat([self.conv(read), flow], dim=1)


class ConvGRU(nn.Module):
    """A gated recurrent unit whose gates are convolutions."""

    def __init__(self, hidden: int, inputs: int, kernel: tuple[int, int]) -> None:
        super().__init__()
        self.convz, self.convr, self.convq = (
            nn.Conv2d(hidden + inputs, hidden, kernel, padding=(kernel[0] // 2, kernel[1] // 2)) for _ in range(3)
        )

    def forward(self, hidden: Tensor, x: Tensor) -> Tensor:
        both = torch.cat([hidden, x], dim=1)
        update = self.convz(both).sigmoid()
        reset = self.convr(both).sigmoid()
        return torch.lerp(hidden, self.convq(torch.cat([reset * hidden, x], dim=1)).tanh(), update)


class FlowHead(nn.Module):
    def __init__(self, hidden: int, width: int) -> None:
        super().__init__()
        self.conv1 = nn.Conv2d(hidden, width, 3, padding=1)
        self.conv2 = nn.Conv2d(width, 2, 3, padding=1)

    def forward(self, hidden: Tensor) -> Tensor:
        return self.conv2(F.relu(self.conv1(hidden)))


class UpdateBlock(nn.Module):
    """Corrects the flow by what matches around it."""

    def __init__(self, config: RAFTConfig) -> None:
        super().__init__()
        self.motion_encoder = MotionEncoder(config)
        inputs = config.context + config.motion_width
        self.recurrent_block = nn.ModuleDict(
            {f"convgru{number}": ConvGRU(config.hidden, inputs, kernel) for number, kernel in enumerate(config.kernels, start=1)}
        )
        self.flow_head = FlowHead(config.hidden, config.head_width)

    def forward(self, hidden: Tensor, context: Tensor, matches: Tensor, flow: Tensor) -> tuple[Tensor, Tensor]:
        x = torch.cat([context, self.motion_encoder(matches, flow)], dim=1)
        for unit in self.recurrent_block.values():
            hidden = unit(hidden, x)
        return hidden, self.flow_head(hidden)


class MaskPredictor(nn.Module):
    """Predicts how each pixel mixes the flow of the nine positions around it."""

    def __init__(self, hidden: int, width: int) -> None:
        super().__init__()
        self.convrelu = _layer(hidden, width, 3)
        self.conv = nn.Conv2d(width, 9 * STRIDE**2, 1)

    def forward(self, hidden: Tensor) -> Tensor:
        return MASK_SCALE * self.conv(self.convrelu(hidden))
