"""Encode and decode blocks of pixels by their principal components (PCA). This "linear code" is a part of the VAE.

A convolutional VAE takes days of training to reach the quality that PCA gives at once. So the components are computed
from the clips before training starts (`training/objectives/least_squares.py`), and stay fixed. The VAE's layers learn
only a correction to the linear code.
"""

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

NEIGHBOURHOOD_SIZE = 9  # a block is decoded from 3 x 3 codes: its own, and those of the eight blocks around it


class LinearCode(nn.Module):
    """Encodes each block of `time` x `space` x `space` pixels as a code: a vector of `channels` numbers.

    The decoder also uses the codes of the surrounding blocks, which removes visible edges. Pixels are in [-1, 1].
    """

    centre: Tensor  # the mean block
    basis: Tensor  # the encoder's matrix: the principal components
    synthesis: Tensor  # the decoder's matrix, from the nine codes to a block

    def __init__(self, channels: int, *, time: int, space: int) -> None:
        super().__init__()
        self.time = time
        self.space = space
        values_per_block = 3 * time * space**2  # 3 colour channels
        self.register_buffer("centre", torch.zeros(values_per_block))
        self.register_buffer("basis", torch.zeros(values_per_block, channels))
        self.register_buffer("synthesis", torch.zeros(NEIGHBOURHOOD_SIZE * channels, values_per_block))

    def blocks_of(self, frames: Float[Tensor, "B 3 T H W"], *, is_first: bool = True) -> Float[Tensor, "B t h w N"]:
        """Cut frames into a grid of t x h x w blocks, each flattened to N values.

        `is_first` says that `frames` are the start of the video. A video's first frame has blocks of its own, so it
        is repeated to fill `time` frames.
        """
        if is_first:
            frames = torch.cat([frames[:, :, :1].expand(-1, -1, self.time - 1, -1, -1), frames], dim=2)
        return rearrange(frames, "b c (t i) (h j) (w k) -> b t h w (i j k c)", i=self.time, j=self.space, k=self.space)

    def encode(self, frames: Float[Tensor, "B 3 T H W"], *, is_first: bool = True) -> Float[Tensor, "B C t h w"]:
        with torch.autocast(_autocast_type(frames), enabled=False):  # bfloat16 is too coarse for pixel values
            codes = (self.blocks_of(frames.float(), is_first=is_first) - self.centre) @ self.basis
        return rearrange(codes, "b t h w c -> b c t h w")

    def decode(self, codes: Float[Tensor, "B C t h w"], *, is_first: bool = True) -> Float[Tensor, "B 3 T H W"]:
        with torch.autocast(_autocast_type(codes), enabled=False):
            blocks = F.linear(with_neighbours(codes.float()), self.synthesis.T, self.centre)
        frames = self._frames_of(blocks)
        return frames[:, :, self.time - 1 :] if is_first else frames

    def residual(self, change: Float[Tensor, "B 3 T H W"]) -> Float[Tensor, "B 3 T H W"]:
        """Return the part of a change to frames that leaves their codes as they are. T is a multiple of `time`."""
        with torch.autocast(_autocast_type(change), enabled=False):
            directions = F.normalize(self.basis, dim=0)  # the basis is orthogonal
            blocks = self.blocks_of(change, is_first=False)
            return self._frames_of(blocks - blocks @ directions @ directions.T)

    def _frames_of(self, blocks: Float[Tensor, "B t h w N"]) -> Float[Tensor, "B 3 T H W"]:
        return rearrange(blocks, "b t h w (i j k c) -> b c (t i) (h j) (w k)", i=self.time, j=self.space, k=self.space)


def with_neighbours(latents: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B T H W N"]:
    """Return the channels of each position and of those around it in its frame. The border is repeated."""
    height, width = latents.shape[3:]
    padded = F.pad(latents, (1, 1, 1, 1, 0, 0), mode="replicate")
    around = [padded[..., down : down + height, right : right + width] for down in range(3) for right in range(3)]
    return rearrange(around, "n b c t h w -> b t h w (n c)")


def _autocast_type(tensor: Tensor) -> str:
    return "cpu" if tensor.is_meta else tensor.device.type
