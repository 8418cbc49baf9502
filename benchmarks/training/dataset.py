"""Measure how long a large dataset takes to list and to check: small clips that all differ, each with a caption and a mask.

python -m benchmarks.training.dataset [CLIPS]
"""

import json
import resource
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import torch
from PIL import Image

from aiprod.training.data.check import check_clips
from aiprod.training.data.rows import read_rows
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.values import VideoShape

SHAPE = VideoShape(9, 64, 64, 16.0)


def write_dataset(folder: Path, count: int) -> None:
    frames = torch.zeros(1, SHAPE.num_frames, SHAPE.height, SHAPE.width, 3, dtype=torch.uint8)
    for number in range(SHAPE.num_frames):
        frames[0, number, 20:40, number : number + 20] = 200
    clip = encode_chunks([frames], frame_rate=SHAPE.frame_rate)
    (folder / "mask").mkdir()
    for number in range(count):
        (folder / f"{number}.mp4").write_bytes(clip + b"\0\0\0\x0cfree" + number.to_bytes(4))  # a box that players skip
        (folder / f"{number}.txt").write_text(f"a square, take {number}")
        Image.new("RGB", (SHAPE.width, SHAPE.height), number).save(folder / f"mask/{number}.png")


def cpu_seconds() -> float:
    return sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))


@contextmanager
def measured(what: str) -> Iterator[None]:
    began, used = time.monotonic(), cpu_seconds()
    yield
    figures = {"seconds": round(time.monotonic() - began, 1), "cpu_seconds": round(cpu_seconds() - used, 1)}
    sys.stdout.write(json.dumps({what: figures}) + "\n")


def main(count: int) -> None:
    with TemporaryDirectory() as folder:
        write_dataset(Path(folder), count)
        with measured("listing"):
            rows = read_rows(Path(folder))
        with measured("checking"):
            clips = check_clips(rows, [SHAPE])
    assert sum("mask" in clip.companion_digests for clip in clips) == count


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 2000)
