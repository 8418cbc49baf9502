"""Decode the latents of a video's clips, join them, and encode the video piece by piece, so that raw frames never fill the memory."""

from collections.abc import Generator, Iterator
from typing import overload

import torch

from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.families.base import Family
from aiprod_components.stages.base import Progress
from aiprod_components.stages.video_file import Pixels, make_part, make_video
from aiprod_components.values import Video
from aiprod_components.watermarks import make_watermark


class VideoDecoder:
    """Each architecture has a subclass with its VAE and `frames`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._device = device
        self._watermark = None if family.watermark is None else make_watermark(family.watermark)

    @overload
    def run(self, call: DecodeVideo, progress: Progress) -> Video: ...

    @overload
    def run(self, call: EncodePart, progress: Progress) -> StreamPart: ...

    def run(self, call: DecodeVideo | EncodePart, progress: Progress) -> Video | StreamPart:
        """Decode and encode. A long video can be cancelled after every chunk."""
        with torch.inference_mode():
            frames = self.frames(call.chunk if isinstance(call, EncodePart) else call, progress)
            try:
                if isinstance(call, EncodePart):
                    return make_part(frames, call, watermark=self._watermark)
                return make_video(frames, call, watermark=self._watermark)
            finally:
                if isinstance(frames, Generator):  # the garbage collector might end its ranks' work during the next video
                    frames.close()

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames. The consumer asks for the next chunk when it has encoded the last, which then counts as done."""
        raise NotImplementedError
