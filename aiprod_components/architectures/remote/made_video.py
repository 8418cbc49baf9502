"""Look at a video that another server made."""

import hashlib
import io

import av
import torch
from av.error import FFmpegError

from aiprod_components.errors import EngineError
from aiprod_components.media.colours import as_rgb
from aiprod_components.media.pictures import read_picture
from aiprod_components.media.technical_check import TechnicalCheck, cells_of
from aiprod_components.media.video_probe import ANY_METADATA
from aiprod_components.values import Picture, Video, VideoShape


def read_made_video(data: bytes, *, name: str, picture: Picture | None = None) -> Video:
    """Return the file with its shape, the digest of its frames and what the technical check finds. Raises EngineError if it is no video.

    `picture` should be its first frame.
    """
    digest, count = hashlib.sha256(), 0
    try:
        with av.open(io.BytesIO(data), "r", **ANY_METADATA) as container:
            stream = container.streams.video[0]
            rate = float(stream.average_rate or 24)
            check = TechnicalCheck(rate)
            for frame in container.decode(stream):
                pixels = torch.from_numpy(as_rgb(frame).to_ndarray())
                digest.update(pixels.contiguous().numpy().data)
                check.see(pixels[None, None])
                count += 1
            shape = VideoShape(count, stream.height, stream.width, rate)
    except (FFmpegError, IndexError) as error:
        raise EngineError(f"{name}'s server sent {len(data)} bytes that are no video; see that its url leads to its API") from error
    first = None if picture is None else cells_of(torch.from_numpy(read_picture(picture, height=shape.height, width=shape.width))[0])[0]
    return Video(data, shape, digest.hexdigest(), findings=check.findings(picture=first))
