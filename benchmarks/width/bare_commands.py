"""Do what commands do, by the libraries alone. Each function imports only its own.

python -m benchmarks.width.bare_commands FUNCTION [ARGUMENT]...
"""

import hashlib
import io
import sys
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from av import VideoFrame

THUMBNAIL_SIDE = 160


def get(url: str) -> object:
    import httpx2

    return httpx2.get(url, trust_env=False).raise_for_status().text


def download(url: str, target: str) -> object:
    import httpx2

    with httpx2.stream("GET", url, trust_env=False) as answer, Path(target).open("wb") as file:
        file.writelines(answer.raise_for_status().iter_bytes())
        return file.tell()


def list_keys(database: str) -> object:
    from sqlalchemy import create_engine, text

    with create_engine(database).connect() as connection:
        return "\n".join(map(str, connection.execute(text("SELECT id, tenant, name, scopes, created_at, expires_at FROM api_keys"))))


def check_clips(folder: str, sheet: str) -> object:
    """Hash and decode each clip, compare each frame's thumbnail with the one before, and draw four of them on a sheet."""
    import numpy as np
    from PIL import Image

    strips: list[np.ndarray] = []
    for path in sorted(Path(folder).glob("*.mp4")):
        hashlib.sha256(data := path.read_bytes())
        path.with_suffix(".txt").read_text(encoding="utf-8")
        frames = [
            frame.to_ndarray(width=THUMBNAIL_SIDE, height=THUMBNAIL_SIDE * frame.height // frame.width, format="rgb24")
            for frame in decode(data)
        ]
        max(np.abs(np.subtract(one, other, dtype=np.int16)).mean() for one, other in pairwise(frames))
        strips.append(np.hstack([frames[number * len(frames) // 4] for number in range(4)]))
    Image.fromarray(np.vstack(strips)).save(sheet)
    return len(strips)


def decode(*videos: bytes) -> Iterator["VideoFrame"]:
    import av

    for video in videos:
        with av.open(io.BytesIO(video), "r") as container:
            yield from container.decode(video=0)


def encode(frames: Iterable["VideoFrame"], *, rate: int = 24) -> bytes:
    """Encode frames with the product's options of x264, in one thread."""
    import av
    from av.video.frame import PictureType

    options = {"preset": "veryfast", "crf": "13.5", "x264-params": "cpu-independent=1:partitions=i8x8:me=dia:weightp=0", "threads": "1"}
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as container:
        stream = container.add_stream("libx264", rate=rate, options=options)
        for number, frame in enumerate(frames):
            if not number:
                stream.width, stream.height = frame.width, frame.height
            frame.pts = None
            frame.pict_type = PictureType.NONE
            container.mux(stream.encode(frame))
        container.mux(stream.encode(None))
    return file.getvalue()


if __name__ == "__main__":
    name, *arguments = sys.argv[1:]
    sys.stdout.write(f"{globals()[name](*arguments)}\n")
