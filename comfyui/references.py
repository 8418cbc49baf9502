"""Convert ComfyUI's videos and images to files that the server accepts.

A VIDEO is sent as the file that was loaded, or with its frames in H.264 and its audio in AAC.

ComfyUI's `save_to` does not serve. It copies codecs that the server refuses, drops the first key frame of an mkv with B-frames, and cannot
encode odd sides.
"""

import io
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain, groupby
from math import inf
from pathlib import Path
from typing import Any

import av
import numpy as np
from av.container import InputContainer
from av.error import InvalidDataError
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter
from comfy.model_management import InterruptProcessingException, processing_interrupted
from comfy_api.latest import InputImpl
from PIL import Image, ImageOps

# What every release of the server takes as a data URL; containers by the names of FFmpeg's demuxers.
MEDIA_TYPES = {"mov,mp4,m4a,3gp,3g2,mj2": "video/mp4", "matroska,webm": "video/webm"}
CODECS = {"h264", "hevc", "vp8", "vp9", "av1"}
MAX_BYTES = 25_000_000
MAX_SECONDS = 60
# Titles are often not in UTF-8. Up to version 18, PyAV fails on them without this argument; later versions neither need nor take it.
ANY_METADATA: dict[str, Any] = {"metadata_errors": "replace"} if int(av.__version__.partition(".")[0]) <= 18 else {}

QUALITIES = (12, 20, 28, 36, 44)  # x264's crf: the first whose file is small enough is used
X264_OPTIONS = {
    "preset": "veryfast",
    "tune": "zerolatency",  # each frame's packet comes at once, so it can be given that frame's length
    "x264-params": "cpu-independent=1",  # equal frames give equal bytes, by which a workflow finds its job again
}
TICK = Fraction(1, 120_000)  # of a second; a frame of each usual rate lasts a whole number of them
BT709, UNSPECIFIED = 1, 2  # colour tags (ITU-T H.273)
SAMPLE_RATE = 48_000
HD_LINES = 720  # players take a video without tags for BT.709 from this height up


@dataclass(frozen=True)
class Frame:
    """An upright RGB picture with square pixels, its time and its colour tags."""

    picture: Image.Image
    start: Fraction
    seconds: Fraction
    primaries: int = BT709
    transfer: int = BT709


def as_upload(video: Any, *, may_cut: bool = False) -> tuple[str, bytes]:
    """Return the media type and the content of a file with the video. With `may_cut`, a longer one gives its first minute."""
    trim = _trim_of(video)
    if trim == {} and (upload := _read_if_accepted(video.get_stream_source())):
        return upload
    for quality in QUALITIES:
        if trim is None:
            components = video.get_components()
            frames, audio = _component_frames(components), _component_audio(components)
        else:
            source = video.get_stream_source()
            frames, audio = _file_frames(source, **trim), _file_audio(source)
        if data := _encode(frames, audio, quality, may_cut=may_cut):
            return "video/mp4", data
    raise ValueError(f"AIPROD: the reference does not fit in {MAX_BYTES} bytes; make it smaller or shorter")


def as_image(image: Any) -> Image.Image:
    """Convert one of ComfyUI's images, whose colours are from 0 to 1."""
    return Image.fromarray((image.float().cpu().numpy() * 255).round().clip(0, 255).astype("uint8"))


def _trim_of(video: Any) -> dict[str, float] | None:
    """Return how a loaded file is trimmed. None: only ComfyUI knows the frames, as of a cropped file."""
    if type(video) is not InputImpl.VideoFromFile:
        return None
    # The stream source is the file without its edits, and no method lists them.
    unedited = vars(InputImpl.VideoFromFile(video.get_stream_source()))
    edits = {name.removeprefix("_VideoFromFile__"): value for name, value in vars(video).items() if value != unedited.get(name)}
    return edits if edits.keys() <= {"start_time", "duration"} else None


def _read_if_accepted(source: str | io.BytesIO) -> tuple[str, bytes] | None:
    with av.open(source, "r", **ANY_METADATA) as container:
        media_type, codec = MEDIA_TYPES.get(container.format.name), _video_stream(container).codec_context.codec.canonical_name
        is_small = (container.size or 0) <= MAX_BYTES and (container.duration or inf) <= MAX_SECONDS * av.time_base
        if not (media_type and codec in CODECS and is_small):
            return None
    return media_type, source.getvalue() if isinstance(source, io.BytesIO) else Path(source).read_bytes()


def _video_stream(container: InputContainer) -> av.VideoStream:
    if not container.streams.video:
        raise ValueError("AIPROD: the reference has no video stream; load a video file")
    return container.streams.video[0]


def _component_frames(components: Any) -> Iterator[Frame]:
    period = 1 / Fraction(components.frame_rate)
    for index, image in enumerate(components.images):
        yield Frame(_on_white(as_image(image)), index * period, period)


def _component_audio(components: Any) -> Iterator[av.AudioFrame]:
    if components.audio is None or not components.audio["waveform"].numel():
        return
    samples = components.audio["waveform"][0].float().cpu().numpy()
    frame = av.AudioFrame.from_ndarray(np.ascontiguousarray(samples.T).reshape(1, -1), format="flt", layout=f"{len(samples)}c")
    frame.sample_rate = components.audio["sample_rate"]
    yield frame


def _file_audio(source: str | io.BytesIO) -> Iterator[av.AudioFrame]:
    """Decode the first track that has a decoder."""
    own = io.BytesIO(source.getvalue()) if isinstance(source, io.BytesIO) else source  # the reader of frames has its place in the other
    with av.open(own, "r", **ANY_METADATA) as container:
        for stream in [stream for stream in container.streams.audio if stream.codec_context][:1]:
            for packet in container.demux(stream):
                with suppress(InvalidDataError):
                    yield from stream.decode(packet)


def _stereo_from(audio: Iterator[av.AudioFrame], start: float) -> np.ndarray | None:
    """Return a minute of samples from second `start` on, with silence where there are none. None: the audio has no frames."""
    samples = None
    for _, run in groupby(audio, key=lambda frame: (frame.format.name, frame.layout.name, frame.sample_rate)):
        samples = np.zeros((2, MAX_SECONDS * SAMPLE_RATE), np.float32) if samples is None else samples
        first, resampler = next(run), av.AudioResampler(format="fltp", layout="stereo", rate=SAMPLE_RATE)
        at = round(((first.time or 0) - start) * SAMPLE_RATE)
        for block in (each.to_ndarray() for frame in chain([first], run, [None]) for each in resampler.resample(frame)):
            if at >= samples.shape[1]:
                return samples
            heard = block[:, max(-at, 0) : samples.shape[1] - at]
            samples[:, max(at, 0) : max(at, 0) + heard.shape[1]] = heard
            at += block.shape[1]
    return samples


def _file_frames(source: str | io.BytesIO, start_time: float = 0, duration: float = 0) -> Iterator[Frame]:
    """Decode one frame at a time. As in ComfyUI, a negative start counts from the end, and no duration means the rest."""
    with av.open(source, "r", **ANY_METADATA) as container:
        stream = _video_stream(container)
        unit, coded = stream.time_base or TICK, stream.codec_context
        if start_time < 0:
            start_time = max((container.duration or 0) / av.time_base + start_time, 0)
        first, end = int(start_time / unit), int((start_time + duration) / unit) if duration else inf
        if first and container.format.name in MEDIA_TYPES:  # others may have no index of their key frames
            container.seek(first, stream=stream)
        for frame, start, seconds in _timed_frames(container, stream):
            if start >= end * unit:
                return
            if start >= first * unit:
                yield Frame(_as_shown(frame, stream), start, seconds, coded.color_primaries, coded.color_trc)


def _timed_frames(container: InputContainer, stream: av.VideoStream) -> Iterator[tuple[av.VideoFrame, Fraction, Fraction]]:
    """Yield frames with their start and length in seconds. One without a usable time follows the one before it."""
    unit, start, end = stream.time_base or TICK, -inf, Fraction(0)
    is_shuffled = container.format.name == "avi" and stream.codec_context.has_b_frames  # an avi has only the times of decoding
    period = 1 / Fraction(stream.guessed_rate or stream.average_rate or 1)
    for packet in container.demux(stream):
        with suppress(InvalidDataError):  # recordings of broadcasts start between key frames
            for frame in stream.decode(packet):
                start = end if is_shuffled or frame.pts is None or frame.pts * unit <= start else frame.pts * unit
                end = start + max((packet.duration or 0) * unit, period)
                yield frame, start, end - start


def _as_shown(frame: av.VideoFrame, stream: av.VideoStream) -> Image.Image:
    """Return the frame as players show it: with square pixels, rotated and mirrored."""
    matrix = Colorspace.ITU709 if frame.colorspace == UNSPECIFIED and frame.height >= HD_LINES else None
    # PyAV 14 ignores matrix and range where those of the result are the same.
    colours: dict[str, Any] = {"src_colorspace": matrix, "src_color_range": frame.color_range, "dst_colorspace": Colorspace.DEFAULT}
    rgba = VideoReformatter().reformat(frame, format="rgba", **colours)  # `frame.reformat` keeps threads, which hang a forked child
    image = _on_white(Image.fromarray(rgba.to_ndarray()))
    image = image.resize((round(frame.width * (stream.sample_aspect_ratio or 1)), frame.height))
    side_data: Any = frame.side_data
    if (display := side_data.get("DISPLAYMATRIX")) is None:
        return image
    across, b, _, c, down = struct.unpack_from("=5i", bytes(display))
    if abs(b) > abs(across):
        image, across, down = image.transpose(Image.Transpose.TRANSPOSE), c, b
    image = ImageOps.mirror(image) if across < 0 else image
    return ImageOps.flip(image) if down < 0 else image


def _on_white(image: Image.Image) -> Image.Image:
    if image.mode == "RGBA" and image.getchannel("A").getextrema() != (255, 255):
        image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image)
    return image.convert("RGB")


def _encode(frames: Iterator[Frame], audio: Iterator[av.AudioFrame], quality: int, *, may_cut: bool) -> bytes | None:
    """Return an mp4 of the first minute, or None when it is too large."""
    if (first := next(frames, None)) is None:
        raise ValueError("AIPROD: the reference has no frames; check its file and how it is trimmed")
    file, converter = io.BytesIO(), VideoReformatter()
    samples, end = _stereo_from(audio, float(first.start)), 0
    with av.open(file, "w", format="mp4") as container:
        options = {**X264_OPTIONS, "crf": str(quality)}
        stream = container.add_stream("libx264", rate=(1 / first.seconds).limit_denominator(1001), options=options)
        coded = stream.codec_context
        coded.width, coded.height = first.picture.size
        coded.pix_fmt, coded.time_base = "yuv444p", TICK  # 4:2:0 needs even sides
        coded.colorspace, coded.color_range = BT709, ColorRange.MPEG
        coded.color_primaries, coded.color_trc = first.primaries, first.transfer
        track = None if samples is None else container.add_stream("aac", rate=SAMPLE_RATE, layout="stereo")
        for frame in chain([first], frames):
            if processing_interrupted():
                raise InterruptProcessingException
            if frame.start - first.start >= MAX_SECONDS and not may_cut:
                raise ValueError(f"AIPROD: the reference is longer than {MAX_SECONDS} s; trim it, or set frames to use its beginning")
            start, end = (round(min(time - first.start, MAX_SECONDS) / TICK) for time in (frame.start, frame.start + frame.seconds))
            if start == end or file.tell() > MAX_BYTES:
                break
            rgb = av.VideoFrame.from_ndarray(np.asarray(frame.picture), format="rgb24")
            yuv = converter.reformat(rgb, *first.picture.size, "yuv444p", dst_colorspace=Colorspace.ITU709, dst_color_range=ColorRange.MPEG)
            yuv.pts, yuv.time_base = start, TICK
            (packet,) = stream.encode(yuv)
            packet.duration = end - start
            container.mux(packet)
        if track is not None and samples is not None:
            heard = np.ascontiguousarray(samples[:, : round(end * TICK * SAMPLE_RATE)])
            block = av.AudioFrame.from_ndarray(heard, format="fltp", layout="stereo")
            block.sample_rate, block.pts = SAMPLE_RATE, 0
            container.mux([*track.encode(block), *track.encode(None)])
    return data if len(data := file.getvalue()) <= MAX_BYTES else None
