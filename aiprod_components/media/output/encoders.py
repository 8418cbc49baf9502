"""Open an mp4 for writing and set up its video encoder: NVENC on the GPU, or x264 or x265 on the CPU."""

import io
import logging
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fractions import Fraction
from threading import Semaphore
from typing import Any, cast

import av
import numpy as np
from av.container import OutputContainer
from av.error import FFmpegError
from av.video.reformatter import ColorPrimaries, ColorRange, Colorspace, ColorTrc
from av.video.stream import VideoStream
from jaxtyping import UInt8

from aiprod_components.errors import ConfigError, UnavailableError
from aiprod_components.media.output.options import AUTO, PRESETS, Encoding

log = logging.getLogger(__name__)

BT709_MATRIX = 1  # FFmpeg's AVCOL_SPC_BT709
# The CPU encoder gets one thread for every 64 lines of a frame's height. The thread count affects the file's bytes, so
# the count must not depend on the machine's cores. If there are more threads than cores, the extra threads just sleep.
LINES_PER_THREAD = 64
MAX_THREADS = 8
MAX_SESSIONS = 2  # concurrent NVENC sessions: each has a CUDA context, and so takes GPU memory

CRF = 14.0  # the default constant rate factor (lower is better); visually lossless
# With our preset `auto`, frames of up to this many pixels get the CPU encoder's preset `medium`, which is fast enough for them.
SMALL_PIXELS = 256 * 256
# Without `cpu-independent`, x264's output depends on leftover data in memory, and so can differ between runs.
X264_PARAMS = "cpu-independent=1"
# x264's options for larger frames with the preset `auto`, chosen on real footage (benchmarks/server.md). They use the
# simplest motion search (`me=dia`), and lower the CRF by 0.5. At this quality, that gains more than a finer search would.
X264_AUTO_OPTIONS = {
    "preset": "veryfast",
    "crf": "13.5",
    "x264-params": f"{X264_PARAMS}:partitions=i8x8:me=dia:weightp=0",
    "thread_type": "frame",
}
# Parameters for x265. `info=0` keeps the list of the CPU's features out of the file's header.
X265_PARAMS = f"info=0:log-level=error:frame-threads=2:pools={MAX_THREADS}"
# For a video of at most this many frames, x265 returns arbitrary decoding timestamps (DTS), which we have to replace.
X265_DELAY_FRAMES = 2


@dataclass(frozen=True)
class Codec:
    """The encoders of one codec, with their settings."""

    on_cpu: str  # the name of FFmpeg's encoder on the CPU
    on_gpu: str  # the name of FFmpeg's NVENC encoder
    tag: str  # the codec's name in an mp4
    profile: str  # the codec profile that NVENC uses
    cpu_options: Mapping[str, str]  # the CPU encoder's options for all videos
    auto_options: Mapping[str, str]  # its further options for frames above SMALL_PIXELS with the preset `auto`


CODECS = {
    "h264": Codec("libx264", "h264_nvenc", "avc1", "high", {"x264-params": X264_PARAMS}, X264_AUTO_OPTIONS),
    # Apple's players refuse FFmpeg's default tag, `hev1`.
    "h265": Codec("libx265", "hevc_nvenc", "hvc1", "main", {"x265-params": X265_PARAMS}, {"preset": "superfast"}),
}


@dataclass(frozen=True)
class Target:
    """The mp4 to write: its path or buffer, the muxer's options, and the size and rate of its frames."""

    file: str | io.BytesIO
    muxing: Mapping[str, str]
    width: int
    height: int
    rate: Fraction
    is_fragment: bool = False


Opened = tuple[OutputContainer, VideoStream]


class Encoder:
    """Encodes videos with NVENC once `try_gpu` has succeeded, and otherwise on the CPU. Several threads may use it at once."""

    def __init__(self, encoding: Encoding) -> None:
        self.encoding = encoding
        self._codec = CODECS[encoding.video_codec]
        self._gpu: int | None = None
        self._sessions = Semaphore(MAX_SESSIONS)
        if self._codec.on_cpu not in av.codecs_available:
            raise ConfigError(
                f"video_codec {encoding.video_codec} needs {self._codec.on_cpu}, which this FFmpeg lacks; "
                "install the wheel of `av` from PyPI"
            )

    def try_gpu(self, index: int) -> None:
        """Use NVENC on this CUDA device from now on, if the encoding allows it and a short video comes out right."""
        if not self.encoding.nvenc or self._codec.on_gpu not in av.codecs_available:
            return
        try:
            self._run_trial(index)
        except (FFmpegError, ValueError) as error:
            log.info("videos are encoded on the CPU, since GPU %d has no usable NVENC: %s", index, error)
        else:
            log.info("videos are encoded by %s on GPU %d", self._codec.on_gpu, index)
            self._gpu = index

    @contextmanager
    def open(self, target: Target) -> Iterator[Opened]:
        """Open an mp4 for writing. If NVENC refuses a video, for its size or for lack of sessions or memory, the CPU encodes it.

        Fragments are always encoded on the CPU, because all parts of a stream share one header, whichever replicas encode them.
        """
        gpu = None if target.is_fragment else self._gpu
        with ExitStack() as stack:
            opened = None
            if gpu is not None and self._sessions.acquire(blocking=False):
                stack.callback(self._sessions.release)
                try:
                    opened = self._open_on_gpu(target, gpu)
                except FFmpegError as error:
                    log.info("NVENC refused %dx%d, so the CPU encodes it: %s", target.width, target.height, error)
            container, stream = opened or self._open_on_cpu(target)
            with container:
                yield container, stream

    def encode(self, stream: VideoStream, frame: av.VideoFrame | None) -> list[Any]:
        """Return the packets that are ready; after None, all the rest.

        Raises UnavailableError if NVENC fails: the earlier frames are gone, so the step must run again.
        """
        try:
            packets: list[Any] = stream.encode(frame)
        except FFmpegError as error:
            if stream.codec_context.name != self._codec.on_gpu:
                raise
            self._gpu = None
            log.warning("NVENC failed during a video, so the CPU encodes from now on: %s", error)
            raise UnavailableError("the GPU's video encoder failed; try again, and the CPU will encode") from error
        is_very_short = frame is None and all(packet.pts < X265_DELAY_FRAMES for packet in packets)
        if is_very_short and stream.codec_context.name == "libx265":
            for packet in packets:
                packet.dts = packet.pts
        return packets

    def _open_on_cpu(self, target: Target) -> Opened:
        preset = self.encoding.video_preset
        options = {
            **self._codec.cpu_options,
            "preset": "medium" if preset == AUTO else preset,
            "crf": str(CRF),
            "threads": str(min(max(target.height // LINES_PER_THREAD, 1), MAX_THREADS)),
        }
        if preset == AUTO and target.width * target.height > SMALL_PIXELS:
            options.update(self._codec.auto_options)
        if self.encoding.video_crf is not None:
            options["crf"] = str(self.encoding.video_crf)
        if target.is_fragment:
            options["bf"] = "0"  # B-frames would have to be decoded before the fragment begins
        return self._open(target, self._codec.on_cpu, options)

    def _open_on_gpu(self, target: Target, gpu: int) -> Opened:
        options = {
            "gpu": str(gpu),
            "preset": PRESETS[self.encoding.video_preset],
            "profile": self._codec.profile,
            "rc": "vbr",
            "cq": str(self.encoding.video_crf or CRF),
        }
        return self._open(target, self._codec.on_gpu, options)

    def _open(self, target: Target, name: str, options: dict[str, str]) -> Opened:
        """Start the encoder. Nothing is written before its first packet, so another can take the file if this one fails."""
        container = av.open(target.file, "w", format="mp4", options=dict(target.muxing))
        stream = cast(VideoStream, container.add_stream(name, rate=target.rate, options=options))
        coded = stream.codec_context
        coded.width = target.width
        coded.height = target.height
        coded.pix_fmt = "yuv420p"
        coded.codec_tag = self._codec.tag
        # Without colour tags, each player guesses by the image's size.
        coded.colorspace = BT709_MATRIX
        coded.color_range = ColorRange.MPEG
        coded.color_primaries = ColorPrimaries.BT709
        coded.color_trc = ColorTrc.BT709
        coded.open()
        return container, stream

    def _run_trial(self, gpu: int) -> None:
        """Encode ever brighter frames, and decode them. Raises FFmpegError, or ValueError if others come back."""
        side = 256  # NVENC refuses very small frames
        levels = range(0, 256, 50)
        file = io.BytesIO()
        container, stream = self._open_on_gpu(Target(file, {}, side, side, Fraction(24)), gpu)
        with container:
            for level in levels:
                container.mux(stream.encode(as_yuv(np.full((side, side, 3), level, np.uint8))))
            container.mux(stream.encode(None))
        with av.open(io.BytesIO(file.getvalue()), "r") as made:
            seen = [round(frame.to_ndarray(format="rgb24", threads=1).mean()) for frame in made.decode(video=0)]
        if len(seen) != len(levels) or not np.allclose(seen, levels, atol=levels.step / 2):
            raise ValueError(f"frames of brightness {list(levels)} came back as {seen}")


def as_yuv(pixels: UInt8[np.ndarray, "H W 3"]) -> av.VideoFrame:
    """Convert a frame to BT.709, in this thread alone (see `as_rgb`)."""
    # A copy: swscale may read past the end of a buffer, which only FFmpeg's own allow for.
    frame = av.VideoFrame(pixels.shape[1], pixels.shape[0], "rgb24")
    np.copyto(frame.to_ndarray(), pixels)  # unlike `from_ndarray`, without the GIL
    return frame.reformat(
        format="yuv420p",
        dst_colorspace=Colorspace.ITU709,
        dst_color_range=ColorRange.MPEG,
        threads=1,
    )
