"""Define the ways to decode latents to frames, for models that run as diffusers' modular pipelines.

The table of supported models in `kinds.py` says which way each model uses.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.modular.h3_tiles import TILES_PER_BATCH, DecodeTiles, decode_clip, fade_in, lay_out_tiles
from aiprod_components.architectures.modular.inputs import Blocks
from aiprod_components.calls import FLOAT32_BYTES
from aiprod_components.values import VideoShape

ReportProgress = Callable[[], None]  # reports progress, and raises if the job is cancelled


class Decoding(Protocol):
    """A way to decode latents.

    A modular pipeline is a sequence of "blocks". The parameter `blocks` holds the blocks of the decoder stage.
    """

    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        """Estimate the peak device memory that the method `frames` needs, in bytes."""
        ...

    def frames(
        self, blocks: Blocks, latents: Tensor, watch: ReportProgress, decode_tiles: DecodeTiles
    ) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        """Yield the decoded frames in pieces, with values from 0 to 1.

        Call `watch` regularly during long work, to report progress and to notice a cancellation. A decoding that cuts
        the latents into tiles itself passes the tiles to `decode_tiles`, which may divide them among ranks.
        """
        ...


class WholeVideoDecoding:
    """Lets the pipeline's decoder block decode the whole video, in the VAE's own spatial tiles."""

    VALUES_PER_PIXEL = 32  # values that LTX-2's decoder holds for each pixel of a tile, as counted on the meta device
    COPIES = 3  # copies of the video that exist while the block scales its pixels

    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        tile_pixels = video.num_frames * min(video.height, vae.tile_sample_min_height) * min(video.width, vae.tile_sample_min_width)
        # The larger of two peaks: one tile's activations beside the RGB video, or all copies of that video.
        # The RGB video has 3 values for each pixel.
        return vae.dtype.itemsize * max(self.VALUES_PER_PIXEL * tile_pixels + 3 * video.pixels, 3 * self.COPIES * video.pixels)

    def frames(
        self, blocks: Blocks, latents: Tensor, watch: ReportProgress, decode_tiles: DecodeTiles
    ) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        with _watching(blocks.pipeline.vae.decoder, watch):
            made = blocks.run({"latents": latents, "output_type": "pt"})
        yield made["videos"].transpose(1, 2)


class ClipDecoding:
    """Decodes a video in short, overlapping clips and cross-fades them, as MiniMax-H3's VAE does.

    The pipeline's decoder block is not used, because it would hold all clips in FP32 at once.
    """

    COPIES = 4  # FP32 copies of a clip that exist while its tiles are joined
    VALUES_PER_LATENT = 24  # values that a decoder block holds for each latent, in multiples of the decoder's width

    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        # The larger of two peaks: all copies of a decoded RGB clip, or the activations of a batch of tiles beside two
        # copies. `frames` is a clip's length with overlap and padding, `latents` counts the latents of one tile, and
        # `clip` and `batch` are bytes.
        frames = vae.config.clip_length + vae.token_overlap * vae.temporal_compression_ratio + vae.frame_pre_padding
        clip = 3 * FLOAT32_BYTES * frames * video.height * video.width
        rows, columns = lay_out_tiles(vae, height=video.height, width=video.width)
        latents = frames // vae.temporal_compression_ratio * rows.size * columns.size // vae.spatial_compression_ratio**2
        at_once = min(len(rows.starts) * len(columns.starts), TILES_PER_BATCH)
        weight = vae.decoder.proj_out.weight
        batch = at_once * latents * self.VALUES_PER_LATENT * weight.shape[1] * weight.itemsize
        return max(self.COPIES * clip, batch + 2 * clip)

    def frames(
        self, blocks: Blocks, latents: Tensor, watch: ReportProgress, decode_tiles: DecodeTiles
    ) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        pipeline = blocks.pipeline
        vae = pipeline.vae
        latents = latents * _by_channel(vae.config.latents_std, latents) + _by_channel(vae.config.latents_mean, latents)
        mean = _by_channel(pipeline.pixel_mean, latents)
        deviation = _by_channel(pipeline.pixel_std, latents)
        for clip in self._clips(vae, latents, decode_tiles):
            yield (clip.float() * deviation + mean).clamp_(0, 1)

    def _clips(self, vae: Any, latents: Tensor, decode_tiles: DecodeTiles) -> Iterator[Tensor]:
        """Yield the VAE's pixels. A clip's latents also give the first frames of the next clip."""
        length = vae.config.clip_length
        rest: Tensor | None = None
        for window in latents.unfold(2, vae.tokens_chunk_size + vae.token_overlap, vae.tokens_chunk_size).unbind(2):
            decoded = decode_clip(vae, window.movedim(-1, 2), decode_tiles)
            if rest is not None:
                fade_in(decoded, rest, length=rest.shape[2], dim=2)
            rest = decoded[:, :, length:].clone()
            yield decoded[:, :, :length]
        assert rest is not None, "a video has a clip"
        yield rest


def _by_channel(values: Any, like: Tensor) -> Tensor:
    return torch.tensor(values, device=like.device).view(-1, 1, 1, 1)


@contextmanager
def _watching(network: nn.Module, watch: ReportProgress) -> Iterator[None]:
    """Call `watch` after each pass through a network, but for the passes of other calls that `watch` lets go first."""
    is_waiting = False

    def after_pass(*_: Any) -> None:
        nonlocal is_waiting
        if not is_waiting:
            is_waiting = True
            watch()
            is_waiting = False

    with network.register_forward_hook(after_pass):
        yield


BY_BLOCK: Decoding = WholeVideoDecoding()
BY_CLIPS: Decoding = ClipDecoding()
