"""Watermark frames, hash them, look at them, and encode them with their sound."""

import hashlib
from collections.abc import Iterator
from typing import Literal, cast

from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.media.encode import STILL_TYPES, encode_chunks, encode_still
from aiprod_components.media.fragments import encode_fragment, header_bytes
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.technical_check import TechnicalCheck
from aiprod_components.tensors import Latents, Waveform
from aiprod_components.values import Finding, Video
from aiprod_components.watermarks import Watermark

Pixels = UInt8[Tensor, "1 t H W 3"]
CHUNK = 16  # frames that are encoded at a time


def make_video(chunks: Iterator[Pixels], call: DecodeVideo, *, watermark: Watermark | None) -> Video:
    """Encode chunks of frames as they come. The digest is that of all watermarked frames."""
    digest, check = hashlib.sha256(), TechnicalCheck(call.video.frame_rate)

    def finished() -> Iterator[Pixels]:
        start = 0
        for chunk in chunks:
            marked = chunk if watermark is None else watermark.apply(chunk, start=start)
            digest.update(marked.numpy().tobytes())
            check.see(marked)
            yield marked
            start += chunk.shape[1]

    data = _encode(finished(), call)
    sound, picture = cast(Waveform | None, call.sound), cast(Latents | None, call.picture)
    findings = check.findings(sound=sound, picture=None if picture is None else picture.picture)
    quality = min((score for draft in call.drafts if (score := cast(Latents, draft).score) is not None), default=None)
    if quality is not None and quality < call.enough:
        findings += (Finding("low_quality", 0.0, f"no draft scored {call.enough:g}; the best has {quality:.2f}"),)
    return Video(data, call.video, digest.hexdigest(), STILL_TYPES.get(call.container, "video/mp4"), findings, quality)


def make_part(chunks: Iterator[Pixels], call: EncodePart, *, watermark: Watermark | None) -> StreamPart:
    """Encode the frames that one clip adds to the video, watermarked as they are there."""

    def added() -> Iterator[Pixels]:
        at = call.start - call.repeated
        for chunk in chunks:
            if (new := chunk[:, max(call.start - at, 0) :]).shape[1]:
                yield new if watermark is None else watermark.apply(new, start=max(at, call.start))
            at += chunk.shape[1]

    data = encode_fragment(
        added(),
        frame_rate=call.chunk.video.frame_rate,
        number=call.number,
        start=call.start,
        is_last=call.is_last,
        sound=cast(Waveform | None, call.chunk.sound),
        sound_start=call.sound_start,
    )
    return StreamPart(call.number, data, header_bytes(data))


def in_bytes(frames: Float[Tensor, "1 3 T H W"]) -> Iterator[Pixels]:
    """Yield frames with values from about -1 to 1, as diffusers' VAEs decode them, a few at a time."""
    for part in frames.split(CHUNK, dim=2) if frames.shape[2] else ():
        yield to_bytes(part * 0.5 + 0.5).cpu()  # on the device, so that only bytes are copied


def _encode(chunks: Iterator[Pixels], call: DecodeVideo) -> bytes:
    if call.container == "mp4":
        return encode_chunks(chunks, frame_rate=call.video.frame_rate, sound=cast(Waveform | None, call.sound))
    (still,) = chunks
    return encode_still(still[0, 0], format=cast(Literal["png", "webp", "jpeg"], call.container))
