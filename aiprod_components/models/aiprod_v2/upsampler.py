"""Define the latent upsampler, which enlarges latents in space by a rational factor, or doubles their frame rate."""

from math import comb
from typing import cast

import torch
import torch.nn.functional as F
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.models.aiprod_v2.linear_code import NEIGHBOURHOOD_SIZE, with_neighbours
from aiprod_components.models.aiprod_v2.video_vae import History, VideoVAE
from aiprod_components.models.configs import UpsamplerConfig


class ResidualBlock(nn.Module):
    """Applies norm, SiLU and a 3D convolution twice, and adds the input. The second convolution's weights start at zero."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.norm1 = nn.GroupNorm(1, width)
        self.conv1 = Conv3d(width, width, 3, padding=1)
        self.norm2 = nn.GroupNorm(1, width)
        self.conv2 = Conv3d(width, width, 3, padding=1)
        nn.init.zeros_(self.conv2.weight)

    def forward(self, x: Tensor) -> Tensor:
        return x + self.conv2(F.silu(self.norm2(self.conv1(F.silu(self.norm1(x))))))


class LatentUpsampler(nn.Module):
    """Enlarges latents in a simple way, and adds a correction that a network predicts.

    The network has residual blocks before and after a pixel shuffle. The simple enlargement repeats each latent, or
    multiplies it and its neighbours by the matrix `linear_map`, which is fitted before the first training step. Or it
    decodes the latents with a frozen copy of the `vae`, enlarges the frames bicubically, and encodes them again.

    One of these two is needed for a VAE that encodes patches of pixels by their principal components (`linear_code.py`). Each
    channel then stands for a pattern within a patch. Repeating a latent would repeat that pattern, not enlarge it.
    """

    linear_map: Tensor

    def __init__(self, config: UpsamplerConfig) -> None:
        super().__init__()
        self.config = config
        # The factors of the pixel shuffle in time, height and width. To scale by 3/2, for example, the shuffle enlarges
        # by the numerator 3, and `_resize` then shrinks by the denominator 2.
        self.steps = (2 if config.temporal else 1, config.numerator, config.numerator)
        copies = self.steps[0] * self.steps[1] * self.steps[2]  # the number of positions that one latent is enlarged to
        self.enter = Conv3d(config.latent_channels, config.width, 3, padding=1)
        self.before = nn.Sequential(*(ResidualBlock(config.width) for _ in range(config.blocks)))
        self.expand = Conv3d(config.width, copies * config.width, 1)
        self.after = nn.Sequential(*(ResidualBlock(config.width) for _ in range(config.blocks)))
        self.leave = Conv3d(config.width, config.latent_channels, 3, padding=1)
        nn.init.zeros_(self.leave.weight)
        self.vae = None if config.vae is None else VideoVAE(config.vae).requires_grad_(False)
        if config.linear_map:
            # Maps the channels of 3 x 3 latents (NEIGHBOURHOOD_SIZE) to those of the enlarged middle latent.
            self.register_buffer("linear_map", torch.zeros(NEIGHBOURHOOD_SIZE * config.latent_channels, copies * config.latent_channels))
        if config.linear_map or config.vae is not None:
            nn.init.zeros_(cast(Tensor, self.leave.bias))

    def forward(self, latents: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B C T2 H2 W2"]:
        """Resize latents. Raises InvalidRequestError if the new height or width would not be a whole number."""
        self.config.size_of(latents.shape[2], latents.shape[3], latents.shape[4])
        st, sh, sw = self.steps
        x = self.expand(self.before(self.enter(latents)))
        x = self._resize(rearrange(x, "b (c st sh sw) t h w -> b c (t st) (h sh) (w sw)", st=st, sh=sh, sw=sw))
        return self._resize(self._enlarge(latents)) + self.leave(F.silu(self.after(x)))

    def _enlarge(self, latents: Tensor) -> Tensor:
        st, sh, sw = self.steps
        if self.vae is not None:
            return _enlarge_frames(self.vae, latents, factor=sh)
        if not self.config.linear_map:
            return repeat(latents, "b c t h w -> b c (t st) (h sh) (w sw)", st=st, sh=sh, sw=sw)
        mapped = with_neighbours(latents) @ self.linear_map
        return rearrange(mapped, "b t h w (st sh sw c) -> b c (t st) (h sh) (w sw)", st=st, sh=sh, sw=sw)

    def _resize(self, x: Tensor) -> Tensor:
        """Reduce enlarged values to the requested size."""
        return blur_down(x[:, :, self.steps[0] - 1 :], denominator=self.config.denominator)


def _enlarge_frames(vae: VideoVAE, latents: Float[Tensor, "B C T H W"], *, factor: int) -> Float[Tensor, "B C T H2 W2"]:
    """Decode, enlarge and encode one latent frame at a time, so that memory does not grow with the video's length."""
    decoded, encoded = History(), History()
    enlarged = list[Tensor]()
    for latent_frame in latents.split(1, dim=2):
        frames = vae.decode(latent_frame, decoded)
        larger = F.interpolate(frames.flatten(1, 2), scale_factor=factor, mode="bicubic", antialias=True)
        enlarged.append(vae.encode(larger.unflatten(1, frames.shape[1:3]), encoded))
    return torch.cat(enlarged, dim=2)


def blur_down(x: Float[Tensor, "B C T H W"], *, denominator: int) -> Float[Tensor, "B C T h w"]:
    """Blur with a binomial filter (Burt & Adelson 1983) and keep one of `denominator` positions in height and width.

    The filter has denominator^2 taps: a standard deviation of half the stride, and centred on the positions that become one. An odd number
    of taps at an even stride would shift the image.
    """
    if denominator == 1:
        return x
    taps = denominator**2
    kernel = torch.tensor([comb(taps - 1, k) for k in range(taps)], dtype=x.dtype, device=x.device) / 2 ** (taps - 1)
    border = (taps - denominator) // 2
    x = F.pad(x, (border, border, border, border, 0, 0), mode="replicate")
    # Summed instead of convolved, since autocast would round the convolution of latents.
    x = (x.unfold(3, taps, denominator) * kernel).sum(dim=-1)
    return (x.unfold(4, taps, denominator) * kernel).sum(dim=-1)
