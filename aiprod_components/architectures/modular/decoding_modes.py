"""The ways in which a model's latents become frames. Its row names one."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.modular.h3_tiles import TILES_AT_ONCE, DecodeTiles, decode_clip, fade_in, lay_tiles
from aiprod_components.architectures.modular.inputs import Blocks
from aiprod_components.calls import FLOAT
from aiprod_components.values import VideoShape

Watch = Callable[[], None]


class Decoding(Protocol):
    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        """Estimate the most bytes that `frames` takes on the device."""
        ...

    def frames(self, blocks: Blocks, latents: Tensor, watch: Watch, decode_tiles: DecodeTiles) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        """Yield the frames of the decoder's block in pieces, with values from 0 to 1. `watch` is called while a piece takes long.

        `decode_tiles` serves a decoding that cuts its own tiles.
        """
        ...


class ByBlock:
    """The block decodes the whole video, in the VAE's own tiles of height and width."""

    TILE_NUMBERS = 32  # that LTX-2's decoder holds for each pixel of a tile, as the meta device counts them
    COPIES = 3  # of the video, while the block scales its pixels

    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        tile = video.num_frames * min(video.height, vae.tile_sample_min_height) * min(video.width, vae.tile_sample_min_width)
        return vae.dtype.itemsize * max(self.TILE_NUMBERS * tile + 3 * video.pixels, 3 * self.COPIES * video.pixels)

    def frames(self, blocks: Blocks, latents: Tensor, watch: Watch, decode_tiles: DecodeTiles) -> Iterator[Float[Tensor, "1 3 t H W"]]:
        with _watching(blocks.pipeline.vae.decoder, watch):
            made = blocks.run({"latents": latents, "output_type": "pt"})
        yield made["videos"].transpose(1, 2)


class ByClips:
    """MiniMax-H3's VAE decodes clips apart, and fades each into the next. Its block would keep them all in float32."""

    COPIES = 4  # of a clip in float32, while its tiles are joined
    TOKEN_NUMBERS = 24  # times the decoder's width, that a block holds for each latent of a batch

    def working_bytes(self, vae: Any, video: VideoShape) -> float:
        frames = vae.config.clip_length + vae.token_overlap * vae.temporal_compression_ratio + vae.frame_pre_padding
        clip = 3 * FLOAT * frames * video.height * video.width
        rows, columns = lay_tiles(vae, height=video.height, width=video.width)
        latents = frames // vae.temporal_compression_ratio * rows.size * columns.size // vae.spatial_compression_ratio**2
        at_once = min(len(rows.starts) * len(columns.starts), TILES_AT_ONCE)
        weight = vae.decoder.proj_out.weight
        batch = at_once * latents * self.TOKEN_NUMBERS * weight.shape[1] * weight.itemsize
        return max(self.COPIES * clip, batch + 2 * clip)

    def frames(self, blocks: Blocks, latents: Tensor, watch: Watch, decode_tiles: DecodeTiles) -> Iterator[Float[Tensor, "1 3 t H W"]]:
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
def _watching(network: nn.Module, watch: Watch) -> Iterator[None]:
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


BY_BLOCK: Decoding = ByBlock()
BY_CLIPS: Decoding = ByClips()
