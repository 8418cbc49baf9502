"""Decode with the VAE of Wan 2.1 or 2.2, one latent frame at a time, with less arithmetic and fewer copies than diffusers."""

import copy
import logging
from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Any

import torch
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.diffusers import wan_layers
from aiprod_components.architectures.diffusers.wan_layers import Chunk, FrameCache
from aiprod_components.kernels.frame_convolution import convolve_planes

logger = logging.getLogger(__name__)


class WanDecoder(nn.Module):
    """A faster decoder that reuses the layers of diffusers' decoder. It computes in `dtype`, and returns float32."""

    def __init__(self, layers: Any, dtype: torch.dtype) -> None:
        super().__init__()
        upsamplers = map(_upsampler_of, layers.up_blocks)  # None for a level that does not upsample
        for upsampler in filter(None, upsamplers):
            # diffusers' `resample` is a 2x upsampling [0] and a convolution [1]. One faster layer replaces both.
            upsampler.resample = FoldedUpsampling(upsampler.resample[1])
        self.layers: Any = layers.to(dtype)
        wan_layers.put_channels_last(layers)
        # The causal convolutions: they also read earlier frames, so each needs an entry in the frame cache.
        self.causal_layers = [layer for layer in layers.modules() if isinstance(layer, nn.Conv3d)]

    @property
    def dtype(self) -> torch.dtype:
        return self.layers.conv_in.weight.dtype

    def forward(self, x: Tensor, frame_cache: list[Tensor | None]) -> Chunk:
        """Decode the next latent frame `x`. Return its video frames, as time x height x width x channels.

        `frame_cache` has an entry for each convolution in `self.causal_layers`. The entry holds the last frames of that
        convolution's previous input, or None at the start of a video. The list is updated in place.
        """
        past_frames: FrameCache = {
            layer: frames for layer, frames in zip(self.causal_layers, frame_cache, strict=True) if frames is not None
        }
        is_first = not past_frames
        frame_cache.clear()  # now only `past_frames` holds the old frames, so each layer can free its own
        x = wan_layers.run_convolution(self.layers.conv_in, wan_layers.as_chunk(x).to(self.dtype), past_frames)
        x = wan_layers.run_middle(self.layers.mid_block, x, past_frames)
        for level in self.layers.up_blocks:
            # Wan 2.2 has a shortcut around each level, for which the level's input is kept.
            shortcut = x if getattr(level, "avg_shortcut", None) else None
            for block in level.resnets:
                x = wan_layers.run_residual(block, x, past_frames)
            if upsampler := _upsampler_of(level):
                # Double the number of frames: `time_conv` doubles the channels, and each half becomes a frame.
                # The video's first latent frame is not doubled.
                if upsampler.mode == "upsample3d" and not is_first:
                    x = wan_layers.run_convolution(upsampler.time_conv, x, past_frames)
                    x = rearrange(x, "t h w (two c) -> (t two) h w c", two=2).contiguous()
                x = upsampler.resample(x)
            if shortcut is not None:
                _add_enlarged(x, shortcut, level.avg_shortcut)
        x = wan_layers.run_head(self.layers, x, past_frames)
        frame_cache.extend(map(past_frames.get, self.causal_layers))
        return x


class FoldedUpsampling(nn.Module):
    """Computes 2x upsampling followed by a 3 x 3 convolution, with 4/9 of the multiplications.

    Each output pixel sees only 2 x 2 different input pixels, so the weights that meet the same pixel are summed in advance. A transposed
    convolution computes the same, but cuDNN's is not deterministic.
    """

    def __init__(self, convolution: Any) -> None:
        super().__init__()
        weight = convolution.weight
        for _ in ("width", "height"):
            before, middle, after = weight.unbind(-1)
            weight = torch.stack([before, middle + after, before + middle, after])
        weight = rearrange(weight, "(row h) (column w) d c -> (row column d) h w c", h=2, w=2)
        self.weight = nn.Parameter(weight.contiguous().movedim(-1, 1), requires_grad=False)
        self.bias = convolution.bias

    def forward(self, x: Chunk) -> Chunk:
        frames, height, width, _ = x.shape
        made = convolve_planes(x, self.weight).unflatten(-1, (2, 2, -1))
        # The pixel (2h + row, 2w + column) is made[h + row, w + column, row, column].
        t, h, w, row, column, channel = made.stride()
        picked = made.as_strided((frames, height, 2, width, 2, len(self.bias)), (t, h, h + row, w, w + column, channel))
        return torch.add(picked, self.bias, out=x.new_empty(picked.shape)).view(frames, 2 * height, 2 * width, -1)


def stream_frames(vae: Any, latents: Float[Tensor, "1 C T h w"]) -> Iterator[Float[Tensor, "1 3 t H W"]]:
    """Yield the frames of each latent frame, from -1 to 1. The VAE has a `WanDecoder`.

    float16 is 18 dB closer to float32 than bfloat16 is, but ends at 65504. A video that exceeds this goes on in bfloat16.
    """
    done = 0
    with closing(_decode(vae, vae.decoder, latents)) as pieces:
        for frames in pieces:
            if vae.decoder.dtype == torch.float16 and not frames.sum().isfinite():
                break
            yield frames
            done += 1
    if done < latents.shape[2]:
        logger.warning("the VAE's result for latent frame %d is not finite in float16: decoding again in bfloat16", done)
        yield from islice(_decode(vae, copy.deepcopy(vae.decoder).bfloat16(), latents), done, None)


def _decode(vae: Any, decoder: WanDecoder, latents: Tensor) -> Generator[Tensor]:
    patch = vae.config.patch_size or 1
    frame_cache: list[Tensor | None] = [None] * len(decoder.causal_layers)
    for latent in vae.post_quant_conv(latents).split(1, dim=2):
        yield rearrange(decoder(latent, frame_cache), "t h w (c x y) -> 1 c t (h y) (w x)", x=patch, y=patch).clamp_(-1, 1)


def _upsampler_of(level: Any) -> Any:
    """Return a level's upsampler, which Wan 2.1 has in a list, or None."""
    return level.upsamplers[0] if getattr(level, "upsamplers", None) else getattr(level, "upsampler", None)


def _add_enlarged(x: Chunk, given: Chunk, shortcut: Any) -> None:
    """Add Wan 2.2's shortcut around a level, which spreads the channels of a pixel over the pixels and frames that it becomes."""
    target = x.view(len(given), -1, given.shape[1], 2, given.shape[2], 2, x.shape[-1])
    if shortcut.in_channels == shortcut.out_channels:
        target += rearrange(given, "t h w c -> t 1 h 1 w 1 c")
        return
    spread = repeat(given, "t h w c -> t h w (c n)", n=shortcut.repeats)
    spread = rearrange(spread, "t h w (c f y x) -> t f h y w x c", f=shortcut.factor_t, y=2, x=2)
    target += spread[:, -target.shape[1] :]  # the first latent frame becomes only one
