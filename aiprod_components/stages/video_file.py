"""Turn decoded frames into the finished video or image file.

The frames get a watermark, and are encoded together with the audio. Meanwhile they are hashed, thumbnails are taken, and
a technical check looks for defects.
"""

import hashlib
from collections.abc import Callable, Iterator
from typing import Literal, cast

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.decoding import SEGMENT
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.media.audio import OUTPUT_SAMPLE_RATE, read_audio
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.output.encode import STILL_TYPES, encode_chunks, encode_still
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.fragments import encode_fragment, header_bytes
from aiprod_components.media.output.frame_threads import threads_for
from aiprod_components.media.output.npy import encode_npy
from aiprod_components.media.output.technical_check import TechnicalCheck
from aiprod_components.media.output.thumbnails import Thumbnails
from aiprod_components.stages.frame_memory import borrow, to_host
from aiprod_components.stages.preserved_source import with_preserved_audio, with_preserved_frames
from aiprod_components.tensors import Frames, Latents, Waveform
from aiprod_components.values import NPY, NPY_TYPE, Finding, Footage, Video, VideoShape
from aiprod_components.watermarks import Watermark

Pixels = UInt8[Tensor, "1 t H W 3"]
MEDIA_TYPES = {"mp4": "video/mp4", SEGMENT: "video/mp4", NPY: NPY_TYPE, **STILL_TYPES}  # by container
FRAMES_PER_COPY = 16  # frames copied from the GPU to RAM at a time, unless a decoder chooses its own number
# A decoder may deliver its frames in chunks of any length. A chunk with more bytes than this is split into pieces.
PIECE_BYTES = 100_000_000  # about 16 frames of 1080p
WATERMARK_BATCH_BYTES = 4_000_000  # a thread watermarks about this many bytes of frames at a time, few enough for the CPU's cache


def make_video(chunks: Iterator[Pixels], call: DecodeVideo, *, watermark: Watermark | None, encoder: Encoder) -> Video:
    """Encode chunks of frames as they arrive, and return the finished video.

    The video's `frames_digest` is the SHA-256 of the watermarked frames.
    """
    digest = hashlib.sha256()
    check = TechnicalCheck(call.video.frame_rate)
    thumbnails = Thumbnails(call.video.num_frames)
    threads = threads_for(height=call.video.height, width=call.video.width)
    # These three functions read each chunk in parallel threads, while the encoder encodes the chunk.
    readers: tuple[Callable[[Pixels], None], ...] = (
        lambda frames: digest.update(frames.contiguous().numpy().data),
        lambda frames: thumbnails.add_frames(frames[0].numpy()),
        check.add_frames,
    )

    def watermarked_chunks() -> Iterator[Pixels]:
        start = 0
        # `call.kept_frames` are frames of an uploaded video that must stay unchanged. They replace the decoded frames.
        for chunk in with_preserved_frames(_in_pieces(chunks), call.kept_frames, call.video):
            marked = _with_watermark(chunk, watermark, start=start)
            readings = [threads.submit(read, marked) for read in readers]
            yield marked  # the encoder works on the chunk while the readers run
            for reading in readings:
                reading.result()
            start += chunk.shape[1]

    audio = audio_of(call, seconds=call.video.seconds)
    data = _encode(watermarked_chunks(), call, encoder, sound=audio)
    first_image = cast(Latents | None, call.picture)  # the image that the video should begin with
    findings = check.findings(sound=audio, picture=None if first_image is None else first_image.picture)
    # `call.drafts` has the stage 1 results that were chosen by their scores, for each part of the video.
    # The video's quality is the lowest of these scores. `call.enough` is the request's threshold for the quality.
    scores = [cast(Latents, draft).score for draft in call.drafts]
    quality = min((score for score in scores if score is not None), default=None)
    if quality is not None and quality < call.enough:
        findings += (Finding("low_quality", 0.0, f"no draft scored {call.enough:g}; the best has {quality:.2f}"),)
    media_type = MEDIA_TYPES[call.container]
    return Video(data, call.video, digest.hexdigest(), media_type, findings, quality, thumbnails.files())


def collect_frames(chunks: Iterator[Pixels], *, video: VideoShape) -> Frames:
    """Copy chunks of frames into one tensor, as they arrive."""
    pixels = borrow(3 * video.pixels).view(1, video.num_frames, video.height, video.width, 3)
    start = 0
    for chunk in chunks:
        pixels[:, start : start + chunk.shape[1]] = chunk
        start += chunk.shape[1]
    assert start == video.num_frames, "a stage gives the frames that its call says"
    return Frames(pixels, video.frame_rate)


def make_part(chunks: Iterator[Pixels], call: EncodePart, *, watermark: Watermark | None, encoder: Encoder) -> StreamPart:
    """Encode the frames that one chunk adds to a stream, with the same watermark as they get in the whole video."""

    def added() -> Iterator[Pixels]:
        at = call.start - call.repeated
        for chunk in with_preserved_frames(_in_pieces(chunks), call.chunk.kept_frames, call.chunk.video, start=at):
            if (new := chunk[:, max(call.start - at, 0) :]).shape[1]:
                yield _with_watermark(new, watermark, start=max(at, call.start))
            at += chunk.shape[1]

    shape = call.chunk.video
    data = encode_fragment(
        added(),
        frame_rate=shape.frame_rate,
        number=call.number,
        start=call.start,
        is_last=call.is_last,
        audio=audio_of(call.chunk, seconds=call.start / shape.frame_rate + shape.seconds, start=call.audio_start),
        audio_start=call.audio_start,
        encoder=encoder,
    )
    return StreamPart(call.number, data, header_bytes(data))


def in_bytes(frames: Float[Tensor, "1 3 T H W"]) -> Iterator[Pixels]:
    """Yield frames with values from about -1 to 1, as diffusers' VAEs decode them, a few at a time."""
    for part in frames.split(FRAMES_PER_COPY, dim=2) if frames.shape[2] else ():
        yield to_host(to_bytes(part * 0.5 + 0.5))  # on the device, so that only bytes are copied


def _in_pieces(chunks: Iterator[Pixels]) -> Iterator[Pixels]:
    for chunk in chunks:
        if chunk.shape[1]:
            yield from chunk.split(max(PIECE_BYTES // chunk[:, 0].nbytes, 1), dim=1)


def _with_watermark(frames: Pixels, watermark: Watermark | None, *, start: int) -> Pixels:
    """Return the frames with their watermark. `start` is the number of the first."""
    if watermark is None:
        return frames
    at_once = max(WATERMARK_BATCH_BYTES // frames[:, 0].nbytes, 1)
    if frames.shape[1] <= at_once:
        return watermark.apply(frames, start=start)

    @torch.inference_mode()
    def mark(first: int) -> None:
        own = slice(first, first + at_once)
        marked[:, own] = watermark.apply(frames[:, own], start=start + first)

    marked = borrow(frames.nbytes).view(frames.shape)
    threads = threads_for(height=frames.shape[2], width=frames.shape[3])
    list(threads.map(mark, range(0, frames.shape[1], at_once)))
    return marked


def audio_of(call: DecodeVideo, *, seconds: float, start: float = 0.0) -> Waveform | None:
    """Return the audio that a call brings, which begins at second `start` of the video. Of an upload, read the first `seconds`."""
    if call.kept_audio is not None:
        return with_preserved_audio(cast(Waveform, call.sound), call.kept_audio, start=start, end=seconds)
    if not isinstance(call.sound, Footage):
        return cast(Waveform | None, call.sound)
    samples = read_audio(call.sound, sample_rate=OUTPUT_SAMPLE_RATE, start=0.0, seconds=seconds)
    return Waveform(torch.from_numpy(samples)[None], OUTPUT_SAMPLE_RATE)


def _encode(chunks: Iterator[Pixels], call: DecodeVideo, encoder: Encoder, *, sound: Waveform | None) -> bytes:
    if call.container == "mp4":
        return encode_chunks(chunks, frame_rate=call.video.frame_rate, audio=sound, encoder=encoder)
    if call.container == SEGMENT:  # fragments have equal headers, whichever replicas encode them
        rate = call.video.frame_rate
        return encode_fragment(chunks, frame_rate=rate, number=0, start=0, is_last=True, audio=None, audio_start=0.0, encoder=encoder)
    if call.container == NPY:
        return encode_npy(chunk[0].numpy() for chunk in chunks)
    (still,) = chunks
    return encode_still(still[0, 0], format=cast(Literal["png", "webp", "jpeg"], call.container))
