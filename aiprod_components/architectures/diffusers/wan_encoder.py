"""Encode video with the VAE of Wan 2.1 or 2.2, computing repeated frames only once.

For image-to-video, Wan encodes one image followed by many identical empty frames. The empty frames cannot be dropped,
because the encoder's receptive field in time is too long. But each single layer looks only a few frames back. Once a
layer sees only identical frames, its output repeats too, and need not be computed again. The early layers cost the
most, and reach that point soon.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import Any

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.diffusers import wan_layers
from aiprod_components.architectures.diffusers.pipeline import as_encoded
from aiprod_components.architectures.diffusers.wan_layers import Chunk, FrameCache
from aiprod_components.kernels.frame_convolution import convolve_frames

FRAMES_PER_LATENT = 4  # video frames in each latent frame; the first latent frame holds only one


@dataclass
class _Layer:
    """One encoder layer, with its state during one video."""

    run: Callable[[Chunk, FrameCache], Chunk]
    lookback: int  # how many earlier input frames an output frame depends on
    stride: int = 1  # input frames for each output frame
    last_output: Tensor | None = None  # a single frame

    def advance(self, x: Chunk, identical_frames: int, past_frames: FrameCache) -> tuple[Chunk, int]:
        """Encode the next chunk of frames, or repeat the last output frame if the result is known to equal it.

        `identical_frames` is the number of identical frames at the end of the layer's input so far, including the chunk `x`.
        `past_frames` caches earlier frames for the causal convolutions. Return the output chunk, and the number of identical
        frames at the end of the output so far.
        """
        # From here on, `identical_frames` counts output frames. They are identical if they depend only on the identical input frames.
        identical_frames = max(math.ceil((identical_frames - self.lookback) / self.stride), 0)
        output_frames = len(x) // self.stride
        # If the identical frames cover this chunk and `last_output`, nothing needs computing.
        if self.last_output is not None and identical_frames > output_frames:
            return self.last_output.expand(output_frames, -1, -1, -1), identical_frames
        output = self.run(x.contiguous(), past_frames)
        self.last_output = output[-1:].clone() if identical_frames else None
        return output, identical_frames


class WanEncoder(nn.Module):
    """A replacement for a VAE's `encode` that reuses its layers.

    Frames on the meta device have no values to compare. For that case, the caller sets `assumed_repeats`: for each frame but
    the first, whether it equals the previous frame.
    """

    def __init__(self, vae: Any) -> None:
        super().__init__()
        self.layers = vae.encoder
        self.quant_conv = vae.quant_conv
        self.assumed_repeats: Sequence[bool] = ()
        self._patch = vae.config.patch_size or 1
        wan_layers.put_channels_last(self.layers)

    def forward(self, video: Float[Tensor, "1 3 T H W"]) -> Any:
        repeats = self.assumed_repeats if video.is_meta else find_repeats(video)
        return as_encoded(self.quant_conv(_encode(self.layers, video, repeats, patch=self._patch)).contiguous())


def find_repeats(video: Float[Tensor, "1 3 T H W"]) -> list[bool]:
    """Return for each frame but the first whether it equals the one before. This waits for the device once."""
    return (video[:, :, 1:] == video[:, :, :-1]).all(dim=(0, 1, 3, 4)).tolist()


def _encode(layers: Any, video: Float[Tensor, "1 3 T H W"], repeats: Sequence[bool], *, patch: int) -> Float[Tensor, "1 C t h w"]:
    """Run diffusers' encoder `layers` over a video. `repeats` is as `find_repeats` returns it."""
    steps = [_layer_of(each) for each in (layers.conv_in, *layers.down_blocks, layers.mid_block)]
    steps.append(_Layer(partial(wan_layers.run_head, layers), wan_layers.LOOKBACK_FRAMES))
    identical_until = list(accumulate(repeats, lambda count, is_repeat: count + 1 if is_repeat else 1, initial=1))
    past_frames: FrameCache = {}
    latents: list[Tensor] = []
    for end in range(1, video.shape[2] + 1, FRAMES_PER_LATENT):
        x = rearrange(video[0, :, max(end - FRAMES_PER_LATENT, 0) : end], "c t (h y) (w x) -> t h w (c x y)", x=patch, y=patch)
        identical_frames = identical_until[end - 1]
        for step in steps:
            x, identical_frames = step.advance(x, identical_frames, past_frames)
        latents.append(x)
    return wan_layers.as_video(torch.cat(latents))


def _layer_of(module: nn.Module) -> _Layer:
    """Describe a module in which only the last convolution may have a stride."""
    causal = [each for each in module.modules() if isinstance(each, nn.Conv3d)]
    lookback = sum(each.kernel_size[0] - 1 for each in causal)
    return _Layer(partial(RUNS[type(module).__name__], module), lookback, math.prod(each.stride[0] for each in causal))


def _run_downsampler(layer: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    x = layer.resample(x.movedim(-1, 1)).movedim(1, -1)
    if layer.mode != "downsample3d":
        return x
    before = past_frames.get(layer)
    past_frames[layer] = x[-1:].clone()
    if before is None:
        return x
    return convolve_frames(torch.cat([before, x]), layer.time_conv.weight, stride=2).add_(layer.time_conv.bias)


def _run_level(level: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    shortcut = wan_layers.as_chunk(level.avg_shortcut(wan_layers.as_video(x)))
    for block in level.resnets:
        x = wan_layers.run_residual(block, x, past_frames)
    return (x if level.downsampler is None else _run_downsampler(level.downsampler, x, past_frames)) + shortcut


RUNS: dict[str, Callable[[Any, Chunk, FrameCache], Chunk]] = {
    "WanCausalConv3d": wan_layers.run_convolution,
    "WanResidualBlock": wan_layers.run_residual,
    "WanMidBlock": wan_layers.run_middle,
    "WanResample": _run_downsampler,
    "WanResidualDownBlock": _run_level,
}
