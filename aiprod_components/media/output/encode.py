"""Encode frames and audio as files: mp4 (H.264 or H.265, with AAC) for videos, png, webp or jpeg for stills, m4a or wav for audio."""

import io
import tempfile
import wave
from collections.abc import Iterable, Iterator, Sequence
from fractions import Fraction
from itertools import chain
from pathlib import Path
from typing import Literal

import av
import numpy as np
from av.container import OutputContainer
from jaxtyping import UInt8
from PIL import Image
from torch import Tensor

from aiprod_components.media.output.encoders import Encoder, Target, as_yuv
from aiprod_components.media.output.frame_threads import threads_for
from aiprod_components.media.output.options import Encoding
from aiprod_components.tensors import Frames, Waveform
from aiprod_components.values import exact_rate

# The encoding of videos that become a model's input, such as control videos. It is fixed, so that the server's config
# cannot change what the model sees.
MODEL_INPUT_ENCODING = Encoding(video_preset="medium")

# FFmpeg's default AAC coder is used. Its `fast` coder takes a third less time, but distorts loud tones.
AUDIO_BITS_PER_SECOND = "192000"
# FFmpeg's channel layout for each number of channels.
CHANNEL_LAYOUTS: dict[int, str] = {1: "mono", 2: "stereo"}

# The media type of each still-image format.
STILL_TYPES: dict[str, str] = {"png": "image/png", "webp": "image/webp", "jpeg": "image/jpeg"}
# Pillow's options for each format: lossless WebP, and JPEG without chroma subsampling.
STILL_OPTIONS: dict[str, dict[str, int]] = {"webp": {"lossless": True}, "jpeg": {"quality": 95, "subsampling": 0}}


def encode_mp4(frames: Frames) -> bytes:
    """Encode the first clip of the batch. Height and width must be even, which holds for every generated video."""
    return encode_chunks([frames.pixels], frame_rate=frames.frame_rate)


def encode_chunks(
    chunks: Iterable[UInt8[Tensor, "B t H W 3"]],
    *,
    frame_rate: float,
    audio: Waveform | None = None,
    encoder: Encoder | None = None,
) -> bytes:
    """Encode frames that arrive in chunks, in order. Each chunk is encoded before the next one is requested.

    The audio is cut or padded with silence to the length of the frames. The default encoding is `MODEL_INPUT_ENCODING`.
    """
    encoder = encoder or Encoder(MODEL_INPUT_ENCODING)
    chunks, height, width = peek_size(chunks)  # reads the size from the first chunk; the returned iterator still yields that chunk
    threads = threads_for(height=height, width=width)
    with tempfile.TemporaryDirectory() as folder:
        # A real file, since FFmpeg reads the output again to move the index to the front (faststart).
        path = Path(folder) / "video.mp4"
        target = Target(str(path), {"movflags": "+faststart"}, width, height, exact_rate(frame_rate))
        with encoder.open(target) as (container, stream):
            track = None if audio is None else _AudioTrack(container, audio)
            count = 0
            for chunk in chunks:
                for frame in threads.map(as_yuv, chunk[0].numpy()):
                    container.mux(encoder.encode(stream, frame))
                count += chunk.shape[1]
                if track is not None:
                    track.write(until=count / frame_rate)
            container.mux(encoder.encode(stream, None))
            if track is not None:
                track.close()
        return path.read_bytes()


def join_segments(segments: Iterator[bytes], *, frame_rate: float, audio: Waveform | None) -> bytes:
    """Copy the frames of mp4 files into one, without encoding them again. They must have equal headers, and no B-frames."""
    rate = exact_rate(frame_rate)
    first = next(segments)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "video.mp4"
        with av.open(str(path), "w", options={"movflags": "+faststart"}) as container, av.open(io.BytesIO(first), "r") as template:
            coded = template.streams.video[0].codec_context
            stream = container.add_stream_from_template(template.streams.video[0], opaque=True)
            stream.codec_context.codec_tag = coded.codec_tag
            track = None if audio is None else _AudioTrack(container, audio)
            count = 0
            for data in chain([first], segments):
                with av.open(io.BytesIO(data), "r") as segment:
                    assert segment.streams.video[0].codec_context.extradata == coded.extradata, "one model encodes all segments alike"
                    for packet in (packet for packet in segment.demux(video=0) if packet.size):
                        packet.stream = stream
                        packet.time_base = 1 / rate
                        packet.pts = packet.dts = count
                        packet.duration = 1
                        container.mux(packet)
                        count += 1
                        if track is not None:
                            track.write(until=float(count / rate))
            if track is not None:
                track.close()
        return path.read_bytes()


def write_planes(frames: Iterator[Sequence[np.ndarray]], file: Path, *, rate: Fraction, audio: Waveform | None) -> None:
    """Write an mp4 from frames that are already YUV 4:2:0 in BT.709. Each frame is given as its three planes."""
    first = next(frames)
    height, width = first[0].shape
    encoder = Encoder(Encoding())
    with encoder.open(Target(str(file), {"movflags": "+faststart"}, width, height, rate)) as (container, stream):
        track = None if audio is None else _AudioTrack(container, audio)
        for count, planes in enumerate(chain([first], frames), 1):
            frame = av.VideoFrame(width, height, "yuv420p")
            for target, plane in zip(frame.planes, planes, strict=True):
                np.frombuffer(memoryview(target), np.uint8).reshape(target.height, target.line_size)[:, : target.width] = plane
            container.mux(encoder.encode(stream, frame))
            if track is not None:
                track.write(until=float(count / rate))
        container.mux(encoder.encode(stream, None))
        if track is not None:
            track.close()


def peek_size(chunks: Iterable[Tensor]) -> tuple[Iterable[Tensor], int, int]:
    """Wait for the first chunk, and return all chunks with their height and width."""
    rest = iter(chunks)
    first = next(rest, None)
    if first is None:
        raise ValueError("the video has no frames")
    # `iter`, because `chain` would hold on to a list, and so to the first chunk, until the video's end.
    return chain(iter([first]), rest), first.shape[2], first.shape[3]


class _AudioTrack:
    """The audio track of a file, written along with the frames, so that players find both close together."""

    def __init__(self, container: OutputContainer, audio: Waveform) -> None:
        self._container = container
        self._rate = audio.sample_rate
        self._samples = audio.samples[0].clamp(-1, 1).contiguous().numpy()
        self._layout = CHANNEL_LAYOUTS[len(self._samples)]
        self._stream = container.add_stream("aac", rate=self._rate, options={"b": AUDIO_BITS_PER_SECOND})
        self._stream.codec_context.layout = self._layout
        self._written = 0

    def write(self, *, until: float) -> None:
        """Write the samples up to a time in seconds; past the end of the audio, silence."""
        end = round(until * self._rate)
        part = self._samples[:, self._written : end]
        silence = np.zeros((len(part), end - self._written - part.shape[1]), np.float32)
        frame = av.AudioFrame.from_ndarray(np.concatenate([part, silence], axis=1), format="fltp", layout=self._layout)
        frame.sample_rate = self._rate
        frame.pts = self._written
        frame.time_base = Fraction(1, self._rate)
        self._container.mux(self._stream.encode(frame))
        self._written = end

    def close(self) -> None:
        self._container.mux(self._stream.encode(None))


def encode_audio(audio: Waveform, *, container: str) -> bytes:
    """Encode the batch's first waveform in its exact length: as AAC (m4a) or 16-bit PCM (wav)."""
    return {"m4a": _m4a, "wav": _wav}[container](audio)


def _m4a(audio: Waveform) -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "sound.m4a"
        # The file states its length in this unit; in milliseconds, the default, it would be rounded.
        unit = {"movie_timescale": str(audio.sample_rate)}
        with av.open(str(path), "w", options={"movflags": "+faststart", **unit}) as container:
            track = _AudioTrack(container, audio)
            track.write(until=audio.samples.shape[2] / audio.sample_rate)
            track.close()
        return path.read_bytes()


def _wav(audio: Waveform) -> bytes:
    samples = audio.samples[0].clamp(-1, 1).T.numpy()
    file = io.BytesIO()
    with wave.open(file, "wb") as written:
        written.setnchannels(samples.shape[1])
        written.setsampwidth(2)
        written.setframerate(audio.sample_rate)
        written.writeframes((samples * (2**15 - 1)).round().astype("<i2").tobytes())
    return file.getvalue()


def encode_still(pixels: UInt8[Tensor, "H W 3"], *, format: Literal["png", "webp", "jpeg"]) -> bytes:
    """Encode one frame: losslessly, or as a JPEG that looks so."""
    file = io.BytesIO()
    Image.fromarray(pixels.numpy()).save(file, format, **STILL_OPTIONS.get(format, {}))
    return file.getvalue()
