"""Pick the frames of a video that content moderation checks: the first frame, `per_second` frames each second, and the last frame."""

import io
from bisect import bisect
from collections.abc import Iterable, Iterator, Sequence
from math import ceil

import av
from PIL import Image, ImageSequence

from aiprod_components.media.footage import probe_footage, read_footage
from aiprod_components.media.images import read_whole_image
from aiprod_components.media.output.npy import read_npy
from aiprod_components.media.readers.colours import as_rgb
from aiprod_components.values import Footage, InputImage

MAX_SAMPLE_SIDE = 512  # max width and height of a sampled frame

TimedImages = Iterator[tuple[float, Image.Image]]  # images, each with its time in seconds


def sample_upload(upload: InputImage | Footage, *, per_second: float, seconds: float) -> TimedImages:
    """Sample an uploaded image, or the first `seconds` of an uploaded video (`Footage`). Raises InvalidMediaError.

    Uploads are decoded in the sandbox, a child process without rights.
    """
    if isinstance(upload, InputImage):
        yield 0.0, _shrink(Image.fromarray(read_whole_image(upload)))
        return
    shape = probe_footage(upload)
    # Spread the samples evenly. `span` is the time from the first sample to the last, in seconds.
    # `gaps` is the number of intervals between samples, and `rate` is the resulting number of samples per second.
    span = max(min(seconds, shape.seconds - 1 / shape.frame_rate), 0.0)
    gaps = ceil(span * min(per_second, shape.frame_rate))
    rate = gaps / span if gaps else 1.0
    scale = min(MAX_SAMPLE_SIDE / max(shape.height, shape.width), 1.0)
    height, width = (max(round(side * scale), 1) for side in (shape.height, shape.width))
    batch = read_footage(upload, num_frames=gaps + 1, height=height, width=width, frame_rate=rate)
    for number, frame in enumerate(batch[0]):
        yield number / rate, Image.fromarray(frame)


def sample_generated(data: bytes, media_type: str, *, per_second: float, cuts: Sequence[float] = ()) -> TimedImages:
    """Sample a generated video, image or animated preview. Never use this for uploads: it decodes outside the sandbox."""
    if media_type != "video/mp4":
        yield from ((at, _shrink(image)) for at, image in _subsample(_images(data), per_second))
        return
    for at, frame in _subsample(_decode_for_sampling(data, per_second, cuts), per_second, cuts):
        yield at, _shrink(Image.fromarray(as_rgb(frame).to_ndarray()))


def sample_npy(data: bytes, *, frame_rate: float, per_second: float) -> TimedImages:
    """Sample a generated file of raw frames."""
    timed = ((number / frame_rate, frame) for number, frame in enumerate(read_npy(data)))
    for at, frame in _subsample(timed, per_second):
        yield at, _shrink(Image.fromarray(frame))


def _decode_for_sampling(data: bytes, per_second: float, cuts: Sequence[float]) -> Iterator[tuple[float, av.VideoFrame]]:
    """Yield a video's frames with their times.

    To save time in H.264, a frame is skipped if it will not be sampled and no other frame needs it for decoding.
    """
    with av.open(io.BytesIO(data), "r") as container:
        stream = container.streams.video[0]
        packets = list(container.demux(stream))
        # The timestamps (pts) of all frames, in the order in which they are shown.
        shown = sorted(each.pts for each in packets if each.pts is not None and not each.is_discard)
        times = ((float(pts * (stream.time_base or 0)), pts) for pts in shown)
        unwanted = set(shown) - {pts for _, pts in _subsample(times, per_second, cuts)}
        for packet in packets:
            may_skip = stream.codec_context.name == "h264" and packet.pts in unwanted
            stream.codec_context.skip_frame = "NONREF" if may_skip else "DEFAULT"
            for frame in stream.decode(packet):
                yield frame.time or 0.0, frame


def _images(data: bytes) -> TimedImages:
    at = 0.0
    for frame in ImageSequence.Iterator(Image.open(io.BytesIO(data))):
        yield at, frame.convert("RGB")
        at += frame.info.get("duration", 0) / 1000


def _subsample[T](frames: Iterable[tuple[float, T]], per_second: float, cuts: Sequence[float] = ()) -> Iterator[tuple[float, T]]:
    """Yield the first frame of each period and after each of the seconds `cuts`, and the last frame of all."""
    period = None
    left_out = None
    for at, frame in frames:
        if (own := (int(at * per_second + 1e-6), bisect(cuts, at + 1e-6))) == period:
            left_out = at, frame
        else:
            period = own
            left_out = None
            yield at, frame
    if left_out is not None:
        yield left_out


def _shrink(image: Image.Image) -> Image.Image:
    image.thumbnail((MAX_SAMPLE_SIDE, MAX_SAMPLE_SIDE))
    return image
