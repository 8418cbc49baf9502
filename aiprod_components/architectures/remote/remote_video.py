"""Decode and check a video file that a remote server returned."""

import hashlib
import io
import tempfile
from pathlib import Path

import av
import torch
from av.error import FFmpegError

from aiprod_components.errors import EngineError
from aiprod_components.media.images import read_image
from aiprod_components.media.output.technical_check import TechnicalCheck, cells_of
from aiprod_components.media.readers.colours import as_rgb
from aiprod_components.media.readers.video_probe import LENIENT_METADATA_OPTIONS
from aiprod_components.values import InputImage, Video, VideoShape


def read_remote_video(data: bytes, *, name: str, image: InputImage | None = None, mute: bool = False) -> Video:
    """Decode a video file, and return the file with its shape, a hash of its frames, and the defects that were found.

    `TechnicalCheck` looks for defects such as black frames. It also compares the first frame with the request's
    `image`, if there is one. With `mute`, the audio track is removed.

    Raises EngineError if the data is not a video. `name` is the model's name, for that error's message.
    """
    digest = hashlib.sha256()
    count = 0
    try:
        with av.open(io.BytesIO(data), "r", **LENIENT_METADATA_OPTIONS) as container:
            stream = container.streams.video[0]
            rate = float(stream.average_rate or 24)  # frames per second; 24 is assumed if the file states none
            check = TechnicalCheck(rate)
            for frame in container.decode(stream):
                pixels = torch.from_numpy(as_rgb(frame).to_ndarray())
                digest.update(pixels.contiguous().numpy().data)
                check.add_frames(pixels[None, None])  # adds the batch and time dimensions
                count += 1
            shape = VideoShape(count, stream.codec_context.height, stream.codec_context.width, rate)
            has_audio = bool(container.streams.audio)
        if mute and has_audio:
            data = _without_audio(data)
    except (FFmpegError, IndexError) as error:
        raise EngineError(f"{name}'s server sent {len(data)} bytes that are no video; see that its url leads to its API") from error
    # The check compares the first frame with `image` on a coarse grid. `cells_of` returns each grid cell's mean colour.
    first_frame_colours = None
    if image is not None:
        resized = read_image(image, height=shape.height, width=shape.width)
        one_frame_video = torch.from_numpy(resized)[0]  # drops the batch dimension
        first_frame_colours = cells_of(one_frame_video)[0]
    return Video(data, shape, digest.hexdigest(), findings=check.findings(picture=first_frame_colours))


def _without_audio(data: bytes) -> bytes:
    """Copy the frames of an mp4 into a new one, without decoding them."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "video.mp4"  # a real file, which FFmpeg reads again to move the index to the front
        with av.open(io.BytesIO(data), "r") as source, av.open(str(path), "w", options={"movflags": "+faststart"}) as target:
            stream = target.add_stream_from_template(source.streams.video[0])
            for packet in source.demux(source.streams.video[0]):
                if packet.size:
                    packet.stream = stream
                    target.mux(packet)
        return path.read_bytes()
