"""Define the base class of the VAE decoder stage, which turns a video's latents into a video file.

The VAE decodes a few frames at a time (a "piece"). Each piece goes on to the file's encoder, such as H.264, so that
raw frames never fill the memory.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, cast, overload

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import DecodeTiny, DecodeVideo
from aiprod_components.calls.decoding import RAW_FRAMES, DecodeTail
from aiprod_components.calls.films import FilmCall
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.stages.base import Progress, UnfinishedResult, finish_in_this_thread
from aiprod_components.stages.films import answer_film_call
from aiprod_components.stages.preserved_source import with_preserved_frames
from aiprod_components.stages.splicing import splice_frames, tail_of
from aiprod_components.stages.tiny_decoder import load_tiny_decoder
from aiprod_components.stages.video_file import Pixels, collect_frames, make_part, make_video
from aiprod_components.tensors import Latents
from aiprod_components.values import Video
from aiprod_components.watermarks import make_watermark


@dataclass(frozen=True)
class _ChunkProgress:
    """Reports the progress in the chunk `index` of `count` as that of the whole video, in percent of a chunk."""

    whole: Progress
    index: int
    count: int

    def advance(self, done: int, total: int) -> None:
        self.whole.advance(100 * self.index + 100 * done // total, 100 * self.count)


class VideoDecoder:
    """The VAE decoder stage. Each architecture subclasses it, loads its VAE and implements `vae_frames`."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._device = device
        self._watermark = None if family.watermark is None else make_watermark(family.watermark)
        self._tiny = load_tiny_decoder(family, device=device)  # a fast approximation of the VAE's decoder, or None
        self._file_encoder = Encoder(family.encoding)
        if device.type == "cuda":
            with torch.cuda.device(device):
                self._file_encoder.try_gpu(torch.cuda.current_device())  # use NVENC, if it is allowed and works

    @overload
    def run(self, call: DecodeVideo, progress: Progress) -> Video: ...

    @overload
    def run(self, call: EncodePart, progress: Progress) -> StreamPart: ...

    def run(self, call: DecodeVideo | EncodePart, progress: Progress) -> Video | StreamPart:
        """Decode latents, and encode them as a whole file (`DecodeVideo`) or as one part of a stream (`EncodePart`).

        A long video can be cancelled after every piece.
        """
        return finish_in_this_thread(self.compute(call, progress))

    def compute(self, call: DecodeVideo | EncodePart | FilmCall[Any], progress: Progress) -> UnfinishedResult[Any]:
        """Return a lazy iterator of decoded frames, and the function that encodes them as a file."""
        if isinstance(call, FilmCall):  # nothing to decode
            answer = partial(answer_film_call, call, progress, watermark=self._watermark, encoder=self._file_encoder)
            return UnfinishedResult((), lambda no_frames: answer(), 3 * call.video.pixels)
        decode = call.chunk if isinstance(call, EncodePart) else call  # `chunk` is the DecodeVideo call for the part's frames
        rgb_bytes = 3 * sum(chunk.video.pixels for chunk in decode.by_chunk())
        return UnfinishedResult(self.frames(decode, progress), partial(self._encode, call), rgb_bytes)

    def _encode(self, call: DecodeVideo | EncodePart, frames: Iterator[Pixels]) -> Any:
        if isinstance(call, EncodePart):
            return make_part(splice_frames(frames, call.chunk.splices), call, watermark=self._watermark, encoder=self._file_encoder)
        if isinstance(call, DecodeTail):
            return tail_of(frames, call)
        frames = splice_frames(frames, call.splices)
        if call.container == RAW_FRAMES:
            return collect_frames(with_preserved_frames(frames, call.kept_frames, call.video), video=call.video)
        return make_video(frames, call, watermark=self._watermark, encoder=self._file_encoder)

    def working_bytes(self, call: DecodeVideo | EncodePart | FilmCall[Any]) -> float | None:
        if isinstance(call, FilmCall):
            return 0.0
        chunks = (call.chunk if isinstance(call, EncodePart) else call).by_chunk()
        decode = max(chunks, key=lambda chunk: chunk.video.num_frames)
        if self._tiny is not None and isinstance(decode, DecodeTiny):
            return self._tiny.working_bytes(decode.video)
        return self.decoding_bytes(decode)

    def decoding_bytes(self, call: DecodeVideo) -> float | None:
        """Estimate the memory that `vae_frames` takes, or return None."""
        return None

    def frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, also those that splicing leaves out. A piece counts as done when the consumer asks for the next one."""
        return self._frames_by_chunk(call.by_chunk(), progress) if call.splices else self._frames_at_once(call, progress)

    def _frames_by_chunk(self, chunks: list[DecodeVideo], progress: Progress) -> Iterator[Pixels]:
        for index, chunk in enumerate(chunks):
            yield from self._frames_at_once(chunk, _ChunkProgress(progress, index, len(chunks)))

    def _frames_at_once(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        if not isinstance(call, DecodeTiny):
            return self.vae_frames(call, progress)
        if self._tiny is None:
            raise InvalidRequestError(
                "the model's decoder is served without the tiny_decoder that its API has; name it in the args of both", field="acceleration"
            )
        return self._tiny.frames([self.normalized(clip) for clip in call.clips], progress, overlap=call.overlap)

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield the frames that the VAE decodes."""
        raise NotImplementedError

    def normalized(self, clip: object) -> Float[Tensor, "1 C T h w"]:
        """Return a clip's latents as the denoiser sees them, which is what a tiny decoder reads."""
        return cast(Latents, clip).video
