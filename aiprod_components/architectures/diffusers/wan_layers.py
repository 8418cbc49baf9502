"""Run the layers that Wan's VAE encoder and decoder have in common, using diffusers' modules on channels-last frames.

A video is processed in chunks of a few frames. Each causal convolution caches its last two input frames for the next chunk.
"""

from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.frame_convolution import convolve_frames
from aiprod_components.kernels.vae import activate_frames, add_shortcut

WAN_VAE = "AutoencoderKLWan"  # the class name of Wan's VAE in diffusers
LOOKBACK_FRAMES = 2  # frames that a causal convolution looks back
Chunk = Float[Tensor, "_ _ _ _"]  # time, height, width, channels
FrameCache = dict[nn.Module, Tensor]  # the cached last frames of each convolution


def as_chunk(video: Float[Tensor, "1 C T H W"]) -> Chunk:
    return video[0].movedim(0, -1)


def as_video(x: Chunk) -> Float[Tensor, "1 C T H W"]:
    return x[None].movedim(-1, 1)


def put_channels_last(network: nn.Module) -> None:
    """Store the weights of convolutions in the order in which their kernels read them."""
    for layer in network.modules():
        if isinstance(layer, nn.Conv2d | nn.Conv3d):
            layer.weight.data = layer.weight.movedim(1, -1).contiguous().movedim(-1, 1)


def run_convolution(layer: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    """Run a causal convolution that has no norm before it."""
    joined = torch.cat([_take_cached_frames(layer, x, past_frames), x])
    past_frames[layer] = joined[-LOOKBACK_FRAMES:].clone()
    return convolve_frames(joined, layer.weight).add_(layer.bias)


def run_residual(block: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    """Run a residual block.

    The two convolutions run without their biases. Each bias is added by the fused kernel that runs next.
    """
    hidden = _activate_and_convolve(block.norm1, block.conv1, x, past_frames)
    hidden = _activate_and_convolve(block.norm2, block.conv2, hidden, past_frames, bias=block.conv1.bias)
    if isinstance(block.conv_shortcut, nn.Conv3d):
        x = run_pointwise(block.conv_shortcut, x)
    return add_shortcut(hidden, block.conv2.bias, x)


def run_pointwise(layer: Any, x: Chunk) -> Chunk:
    """Run a 1x1x1 convolution, which is equivalent to a linear layer over the channels."""
    # FP32 keeps the convolution: on a GPU, PyTorch uses the faster TF32 for convolutions, but not for linear layers.
    if x.dtype == torch.float32:
        return convolve_frames(x, layer.weight).add_(layer.bias)
    return F.linear(x, layer.weight.flatten(1), layer.bias)


def run_middle(block: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    x = run_residual(block.resnets[0], x, past_frames)
    x = as_chunk(block.attentions[0](as_video(x))).contiguous()
    return run_residual(block.resnets[1], x, past_frames)


def run_head(network: Any, x: Chunk, past_frames: FrameCache) -> Chunk:
    """Run the last norm and convolution of an encoder or a decoder. The result is in float32."""
    return _activate_and_convolve(network.norm_out, network.conv_out, x, past_frames) + network.conv_out.bias.float()


def _activate_and_convolve(norm: Any, layer: Any, x: Chunk, past_frames: FrameCache, *, bias: Tensor | None = None) -> Chunk:
    """Run norm, SiLU and a convolution, whose bias the caller adds. `bias` is one that `x` still lacks."""
    is_first_frame = layer not in past_frames and len(x) == 1
    bias = x.new_zeros(x.shape[-1]) if bias is None else bias
    joined, past_frames[layer] = activate_frames(x, bias, norm.gamma.flatten(), _take_cached_frames(layer, x, past_frames))
    if is_first_frame:  # the other weights would meet only zeros
        return convolve_frames(joined[LOOKBACK_FRAMES:], layer.weight[:, :, LOOKBACK_FRAMES:])
    return convolve_frames(joined, layer.weight)


def _take_cached_frames(layer: nn.Module, x: Chunk, past_frames: FrameCache) -> Chunk:
    return past_frames.pop(layer) if layer in past_frames else x.new_zeros(LOOKBACK_FRAMES, *x.shape[1:])
