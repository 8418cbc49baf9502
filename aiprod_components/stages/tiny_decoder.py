"""Decode latents quickly with a tiny decoder (TAEHV), which approximates the family's VAE.

The result is either a whole video or a few small preview frames.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import accumulate
from operator import mul

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.families.base import Family
from aiprod_components.media.frames import to_bytes
from aiprod_components.models.tiny_decoder import read_tiny_decoder
from aiprod_components.models.tiny_decoder_file import BLOCKS, LEVELS
from aiprod_components.stages.base import Progress
from aiprod_components.stages.frame_memory import to_host
from aiprod_components.stages.video_file import Pixels
from aiprod_components.values import VideoShape

ChunkLatents = Float[Tensor, "1 C T h w"]  # the latents of one chunk of a video

PREVIEW_FRAMES = 9  # a preview's max number of frames
PREVIEW_SIDE = 384  # a preview's max side in pixels
# Two constants for the memory estimate in `working_bytes`.
# The peak memory of one block of the network, in multiples of the block's input, for each of TAEHV's three forms.
BLOCK_PEAK_FACTORS = {"base": 6, "wide": 6, "super": 10}
ROUNDING_BYTES_PER_VALUE = 8  # bytes per pixel and channel while frames are rounded to uint8


class TinyDecoderRunner:
    """Runs a tiny decoder on a device. On a GPU it computes in float16, as TAEHV's original code does."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        """Load the family's tiny decoder. Raises CheckpointError."""
        # A family without a `tiny_decoder_format` refuses a config that asks for a tiny decoder.
        assert family.tiny_decoder_format is not None, "other families refuse the arg"
        network = read_tiny_decoder(family.fetch_tiny_decoder(), family.tiny_decoder_format)
        self._dtype = torch.float32 if device.type == "cpu" else torch.float16
        self._network = network.to(device, self._dtype)
        self._network.to(memory_format=torch.channels_last)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs

    @torch.inference_mode()
    def frames(self, chunks: Sequence[ChunkLatents], progress: Progress, *, overlap: int) -> Iterator[Pixels]:
        """Decode a video's chunks. For each latent frame, yield the video frames that it decodes to.

        Each chunk after the first begins with `overlap` frames that repeat the previous chunk. They are left out.
        """
        done = 0
        total = sum(chunk.shape[2] for chunk in chunks)
        for number, chunk in enumerate(chunks):
            frames_to_skip = overlap if number else 0
            # The network has two parts. `features` yields one latent frame's activations, with a row for each video frame.
            # `draw` runs the last layers, which turn such rows into pixels.
            for features in self._network.features(chunk):
                if frames_to_skip < len(features):
                    # Draw one frame at a time, since the last layers have the largest tensors.
                    yield to_host(_in_bytes([self._network.draw(frame) for frame in features[frames_to_skip:].split(1)]))
                frames_to_skip = max(frames_to_skip - len(features), 0)
                done += 1
                progress.advance(done, total)

    @torch.inference_mode()
    def preview(self, chunk: ChunkLatents) -> UInt8[Tensor, "t Y X 3"]:
        """Return small frames, evenly spaced from the first to the last."""
        count = chunk.shape[2]
        chosen = torch.linspace(0, count - 1, min(count, PREVIEW_FRAMES)).round().long().tolist()
        factor = math.ceil(max(chunk.shape[3:]) * self._network.config.grid.space / PREVIEW_SIDE)
        shown = (features[-1:] for number, features in enumerate(self._network.features(chunk)) if number in chosen)
        return _in_bytes([F.avg_pool2d(self._network.draw(frame), factor, ceil_mode=True) for frame in shown]).cpu()[0]

    def working_bytes(self, video: VideoShape) -> float:
        """Estimate the memory that `frames` takes, a little above what a dry run counts."""
        config = self._network.config
        *sizes, grown = (
            frames * width * 4**level
            for level, (frames, width) in enumerate(zip(accumulate((1, *config.time_factors), mul), config.widths, strict=True))
        )
        if config.form != "super":  # which has enlarged only one of these frames at a time
            grown = config.grid.time * config.widths[-2] * 4 ** (LEVELS - 1)
        drawn = sum(config.widths[-2:]) * 4**LEVELS
        numbers = BLOCKS * sum(sizes) + 2 * grown + max(BLOCK_PEAK_FACTORS[config.form] * max(sizes), drawn, grown)
        channels, latent_frames, height, width = config.grid.shape_of(video)
        frames = ROUNDING_BYTES_PER_VALUE * 3 * config.grid.time * video.height * video.width
        return self._dtype.itemsize * height * width * (numbers + channels * latent_frames) + frames


def load_tiny_decoder(family: Family, *, device: torch.device) -> TinyDecoderRunner | None:
    """Return the family's tiny decoder, or None if it has none. Raises CheckpointError."""
    return None if family.tiny_decoder is None else TinyDecoderRunner(family, device=device)


def _in_bytes(frames: list[Float[Tensor, "1 3 H W"]]) -> Pixels:
    return to_bytes(rearrange(torch.cat(frames), "t c h w -> 1 c t h w"))
