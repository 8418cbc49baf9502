"""Measure `aiprod data split` beside one ffmpeg command, and on two cores beside one; writes results/splitting.json.

python -m benchmarks.training.splitting --film FILE [--ffmpeg ffmpeg --loops 3 --pairs 3]

The film is enlarged to 1080p and repeated. Python's imports are not counted. Linux only.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from aiprod.training.data.archive import split_videos
from aiprod.training.estimate.host import cpu_seconds
from aiprod_components.media.output.encode import AUDIO_BITS_PER_SECOND
from aiprod_components.media.output.encoders import X264_AUTO_OPTIONS
from benchmarks.measuring import read_options, save


def main() -> None:
    options = read_options(__doc__, film="", ffmpeg="ffmpeg", loops=3, pairs=3)
    ffmpeg = [options.ffmpeg, "-v", "error", "-y"]
    with tempfile.TemporaryDirectory() as scratch:
        films = [Path(scratch) / f"{number}.mp4" for number in range(2)]
        enlarging = ["-vf", "scale=1920:1080", "-ac", "2", "-crf", "18", "-preset", "veryfast"]
        subprocess.run([*ffmpeg, "-stream_loop", str(options.loops - 1), "-i", options.film, *enlarging, films[0]], check=True)
        subprocess.run([*ffmpeg, "-i", films[0], "-c", "copy", "-metadata", "title=another", films[1]], check=True)
        same = [part for name, value in X264_AUTO_OPTIONS.items() for part in (f"-{name}", value)]
        command = [*ffmpeg, "-i", films[0], "-vf", "scale=1280:720:flags=bilinear", *same, "-b:a", AUDIO_BITS_PER_SECOND]
        plain = partial(subprocess.run, [*command, Path(scratch) / "plain.mp4"], check=True)
        cpu = [(_cpu_seconds(partial(_split, films[:1])), _cpu_seconds(plain)) for _ in range(options.pairs)]
        wall = [[_seconds_on(cores, partial(_split, films)) for cores in (1, 2)] for _ in range(options.pairs)]
    result = {
        "cpu seconds: split, ffmpeg": cpu,
        "cpu ratio": statistics.median(ours / theirs for ours, theirs in cpu),
        "seconds of two films: one core, two": wall,
        "speed-up": statistics.median(one / two for one, two in wall),
    }
    save("splitting", {"loops": options.loops, **result}, packages=("av",))
    sys.stdout.write(json.dumps(result) + "\n")


def _split(films: Sequence[Path]) -> None:
    with tempfile.TemporaryDirectory() as output:
        results = list(split_videos(films, Path(output), source_root=films[0].parent, longest=5.0, side=720, watch=lambda seconds: None))
        assert all(result.clips for result in results)


def _cpu_seconds(work: Callable[[], object]) -> float:
    before = cpu_seconds()
    work()
    return cpu_seconds() - before


def _seconds_on(cores: int, work: Callable[[], object]) -> float:
    usable = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(usable)[:cores])
    try:
        began = time.perf_counter()
        work()
        return time.perf_counter() - began
    finally:
        os.sched_setaffinity(0, usable)


if __name__ == "__main__":
    main()
