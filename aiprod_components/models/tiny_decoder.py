"""Define the tiny decoder: a small convolutional network that approximates a VAE's decoder, and is much faster.

It maps normalized latents to frames in [0, 1], through three levels that each upsample.
The network is the decoder of Ollin Boer Bohan's TAEHV, which has three variants ("forms"): `base`, `wide` and `super`.

Each block sees only a frame and the frame before it. So a video can be decoded one latent frame at a time, and the
memory does not grow with the video's length.

Inside the network, the frames of all clips form the batch dimension: first frame 0 of every clip, then frame 1, and so
on. Tensors are in channels-last memory format.
"""

from collections.abc import Iterator
from pathlib import Path

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from safetensors.torch import save_file
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.models.checkpoint import read_state_dict
from aiprod_components.models.tensor_file import TensorFile
from aiprod_components.models.tiny_decoder_file import BLOCKS, LEVELS, SAFETENSORS, Form, TinyDecoderConfig, TinyLatents, layer_names

FeatureMaps = Float[Tensor, "_frames _channels _height _width"]  # the feature maps of a batch of frames
PreviousFrames = dict[nn.Module, Tensor]  # the last input frame of each block, carried over to the next latent frame

LATENT_LIMIT = 3.0  # the forms `base` and `wide` soft-clamp latents to plus or minus this, with tanh
GROUP_WIDTH = 64  # channels per group in the grouped convolutions of the form `wide`


def _convolution(in_channels: int, out_channels: int, kernel_size: int = 3, *, groups: int = 1, bias: bool = True) -> nn.Conv2d:
    return nn.Conv2d(in_channels, out_channels, kernel_size, padding=kernel_size // 2, groups=groups, bias=bias)


def _block(form: Form, width: int) -> nn.Sequential:
    """Build one residual block. Its input is a frame concatenated with the previous frame; its output is added to the frame."""
    in_width = 2 * width  # the channels of both frames
    relu = nn.ReLU(inplace=True)
    if form == "super":
        depthwise = _convolution(in_width, in_width, 7, groups=in_width, bias=False)
        return nn.Sequential(depthwise, _convolution(in_width, 2 * in_width, 1), relu, _convolution(2 * in_width, width, 1, bias=False))
    if form == "wide":
        grouped_1, grouped_2 = (_convolution(width, width, groups=max(width // GROUP_WIDTH, 1)) for _ in range(2))
        return nn.Sequential(_convolution(in_width, width, 1), relu, grouped_1, relu, _convolution(width, width, 1), relu, grouped_2)
    return nn.Sequential(_convolution(in_width, width), relu, _convolution(width, width), relu, _convolution(width, width))


class _Level(nn.Module):
    """One level of the decoder: residual blocks, then temporal and spatial upsampling (spatial first in the form `super`).

    `grow` is the temporal upsampling's convolution, which makes `time_factor` frames from each frame.
    `widen` is the spatial upsampling's convolution. It also changes the number of channels from `width` to `next_width`.
    """

    def __init__(self, form: Form, width: int, next_width: int, *, time_factor: int) -> None:
        super().__init__()
        self._is_super = form == "super"
        self._time_factor = time_factor
        self.blocks = nn.ModuleList(_block(form, width) for _ in range(BLOCKS))
        # The form `super` outputs 4 times the channels, which then become 2 x 2 pixels. The other forms interpolate.
        self.widen = _convolution(width, 4 * next_width) if self._is_super else _convolution(width, next_width, bias=False)
        grow_width = next_width if self._is_super else width
        self.grow = _convolution(grow_width, time_factor * grow_width, 1, bias=False)

    def forward(self, x: FeatureMaps, past: PreviousFrames, *, clips: int) -> FeatureMaps:
        """Run the level up to and including the upsampling in time. `clips` is the number of clips in the batch.

        `finish` does the rest. It treats each frame alone, so it can be given any subset of the resulting frames.
        """
        for block in self.blocks:
            before = past[block] if block in past else torch.zeros_like(x[:clips])
            past[block] = x[-clips:]
            x = block(torch.cat([x, torch.cat([before, x[:-clips]]) if len(x) > clips else before], dim=1)) + x
            x = x if self._is_super else x.relu_()
        if self._is_super:
            x = rearrange(self.widen(x).relu_(), "n (c y x) h w -> n (h y) (w x) c", y=2, x=2).movedim(-1, 1)
        # TAEHV interpolates before `grow`. Since `grow` is a 1 x 1 convolution, our order gives the same with a quarter of the work.
        return rearrange(self.grow(x), "(t b) (f c) h w -> (t f b) h w c", b=clips, f=self._time_factor).movedim(-1, 1)

    def finish(self, x: FeatureMaps) -> FeatureMaps:
        return x if self._is_super else self.widen(F.interpolate(x, scale_factor=2.0))


class TinyDecoder(nn.Module):
    """The decoder. `forward` decodes whole clips; `features` and `draw` decode one latent frame at a time."""

    def __init__(self, config: TinyDecoderConfig) -> None:
        super().__init__()
        self.config = config
        self._is_super = config.form == "super"
        channels = config.grid.channels
        widths = config.widths
        self.enter = _convolution(channels, widths[0], 1, bias=False) if self._is_super else _convolution(channels, widths[0])
        self._levels = [_Level(config.form, widths[n], widths[n + 1], time_factor=config.time_factors[n]) for n in range(LEVELS)]
        self.levels = nn.ModuleList(self._levels)
        self.leave = _convolution(widths[-1], 3 * config.patch**2)

    def forward(self, latents: Float[Tensor, "B C t h w"]) -> Float[Tensor, "B 3 T H W"]:
        """Decode whole clips at once, for training. The frames can leave [0, 1]."""
        frames = self.draw(self._features(latents, {}))
        return rearrange(frames, "(t b) c h w -> b c t h w", b=len(latents))[:, :, self.config.grid.time - 1 :]

    def features(self, latents: Float[Tensor, "1 C t h w"]) -> Iterator[FeatureMaps]:
        """Yield for each latent frame what `draw` turns into its frames."""
        past: PreviousFrames = {}
        clip_latents = self.config.clip_latents or latents.shape[2]
        for number, latent in enumerate(latents.to(self.enter.weight).split(1, dim=2)):
            features = self._features(latent, past)
            yield features if number % clip_latents else features[-1:]

    def draw(self, features: FeatureMaps) -> Float[Tensor, "N 3 Y X"]:
        x = self._levels[-1].finish(features)
        return F.pixel_shuffle(self.leave(x if self._is_super else x.relu_()), self.config.patch)

    def _features(self, latents: Float[Tensor, "B C t h w"], past: PreviousFrames) -> FeatureMaps:
        x = rearrange(latents, "b c t h w -> (t b) h w c").contiguous().movedim(-1, 1)
        x = self.enter(x) if self._is_super else self.enter(torch.tanh(x / LATENT_LIMIT) * LATENT_LIMIT).relu_()
        *early, last = self._levels
        for level in early:
            x = level.finish(level(x, past, clips=len(latents)))
        return last(x, past, clips=len(latents))


def read_tiny_decoder(file: Path, latents: TinyLatents) -> TinyDecoder:
    """Load the decoder in a file for inference. Raises CheckpointError if it is none for these latents."""
    stored = TensorFile(file).read_all() if file.suffix == SAFETENSORS else read_state_dict(file)
    config = latents.config_in({name: tuple(tensor.shape) for name, tensor in stored.items()}, file)
    with torch.device("meta"):
        network = TinyDecoder(config)
    names = _names_in_file(network)
    weights = dict[str, Tensor]()
    unread = sorted(name for name in stored.keys() - names.values() if name.startswith("decoder."))
    if unread:
        raise CheckpointError(f"tiny_decoder {file} is a form of TAEHV that is not known: it has {unread[0]}; {latents.way_out}")
    for own, blank in network.state_dict().items():
        weight = stored.get(names[own])
        if weight is not None and weight.ndim and ".grow." in own:
            weight = weight[-len(blank) :]  # a file may grow more frames than its model has; TAEHV keeps the last
        if weight is None or weight.shape != blank.shape:
            found = "missing" if weight is None else tuple(weight.shape)
            problem = f"{names[own]} is {found}, and should be {tuple(blank.shape)}"
            raise CheckpointError(f"tiny_decoder {file} does not fit this model: {problem}; {latents.way_out}")
        if not weight.isfinite().all():  # every frame would be black
            raise CheckpointError(f"tiny_decoder {file} is damaged: {names[own]} has numbers that are not finite; {latents.way_out}")
        weights[own] = weight.float()
    network.load_state_dict(weights, assign=True)
    return network.eval().requires_grad_(False)


def write_tiny_decoder(network: TinyDecoder, file: Path) -> None:
    """Write a network as TAEHV's files have it, in float16."""
    file.parent.mkdir(parents=True, exist_ok=True)
    names = _names_in_file(network)
    save_file({names[own]: weight.to("cpu", torch.float16).contiguous() for own, weight in network.state_dict().items()}, file)


def _names_in_file(network: TinyDecoder) -> dict[str, str]:
    layers = layer_names(network.config.form).items()
    return {own: theirs + own.removeprefix(ours) for own in network.state_dict() for ours, theirs in layers if own.startswith(f"{ours}.")}
