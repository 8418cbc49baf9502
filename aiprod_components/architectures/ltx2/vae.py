"""Load LTX-2's VAE, and on a GPU convert it to channels-last layout, which cuDNN's kernels read directly.

With channels first, cuDNN needs a workspace for transposed copies. If that workspace cannot be allocated even once,
PyTorch switches to a slow cuDNN engine for the rest of the process.
"""

from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.stages.shared_networks import load_once

CHANNELS_LAST = torch.channels_last_3d
CAUSAL_CONVOLUTION_CLASS = "LTX2VideoCausalConv3d"  # the class name of diffusers' causal convolution


class PaddedConvolution(nn.Module):
    """Replaces diffusers' causal convolution, whose padding would convert the frames back to channels-first layout."""

    def __init__(self, conv: nn.Conv3d) -> None:
        super().__init__()
        self.conv = conv
        self._reflects = conv.padding_mode == "reflect"

    def forward(self, x: Float[Tensor, "B C T H W"], causal: bool = True) -> Float[Tensor, "B D t h w"]:
        """Pad and convolve `x`. The result has D channels, and its size t x h x w depends on the stride."""
        conv = self.conv
        # The frames of padding in time: all before the video if the convolution is causal, else half on each side.
        reach = conv.kernel_size[0] - 1
        before, after = (reach, 0) if causal else (reach // 2, reach // 2)
        # In space, `_pad` reflects a border of one pixel if the convolution asks for it. Otherwise `conv3d` pads with zeros.
        padded = _pad(x, before=before, after=after, border=int(self._reflects))
        padding = 0 if self._reflects else conv.padding
        return F.conv3d(padded, conv.weight, conv.bias, conv.stride, padding, conv.dilation, conv.groups)


def _pad(x: Float[Tensor, "B C T H W"], *, before: int, after: int, border: int) -> Float[Tensor, "B C t h w"]:
    """Pad in time by repeating the first and the last frame, and in space by reflecting `border` pixels (0 or 1)."""
    batch, channels, frames, height, width = x.shape
    shape = (batch, channels, before + frames + after, height + 2 * border, width + 2 * border)
    padded = torch.empty(shape, dtype=x.dtype, device=x.device, memory_format=CHANNELS_LAST)
    inside = padded[..., border : border + height, border : border + width]
    inside[:, :, :before] = x[:, :, :1]
    inside[:, :, before : before + frames] = x
    inside[:, :, before + frames :] = x[:, :, -1:]
    if border:
        # Reflect around the frame's outermost rows and columns, which are at the indices 1 and -2 of `padded`.
        for dim in (-2, -1):
            padded.select(dim, 0).copy_(padded.select(dim, 2))
            padded.select(dim, -1).copy_(padded.select(dim, -3))
    return padded


def put_channels_last(vae: nn.Module) -> nn.Module:
    """Change a VAE in place, and return it."""
    for path, layer in list(vae.named_modules()):
        conv: Any = getattr(layer, "conv", None)
        if type(layer).__name__ == CAUSAL_CONVOLUTION_CLASS and _has_supported_padding(conv):
            vae.set_submodule(path, PaddedConvolution(conv))
        elif isinstance(layer, nn.Conv3d):
            layer.weight.data = layer.weight.contiguous(memory_format=CHANNELS_LAST)
    return vae


def _has_supported_padding(conv: nn.Conv3d) -> bool:
    """Return whether `PaddedConvolution` can pad as this convolution does: with zeros, or by reflecting one pixel."""
    return conv.padding_mode == "zeros" or (conv.padding_mode, conv.padding) == ("reflect", (0, 1, 1))


def load_vae(family: LTX2Family, stage: str, *, device: torch.device) -> Any:
    """Return the VAE on the device, which the stages of a process share."""

    def load() -> nn.Module:
        vae = family.load("vae").to(device)
        is_on_gpu = device.type in ("cuda", "meta")
        return put_channels_last(vae) if is_on_gpu and not family.options.reference else vae

    return load_once(StageNetwork(family, stage, "vae"), load, device=device)
