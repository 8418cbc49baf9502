"""Measure what uploads cost the host in LTX-2's VAE encoder; writes results/uploads.json.

python -m benchmarks.sizing.uploads

PyTorch's meta device stands for the GPU, so what is sent to it takes no RAM. Each case
runs in a new process. CPU seconds and memory include the sandbox's child. Linux only.
"""

import io
import os
import re
import sys
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import av
import psutil
import torch

from aiprod.capacity.rehearsal.meter import META, Meter
from aiprod.capacity.rehearsal.runner import outlined
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodeFootage, EncodeImage
from aiprod_components.media.footage import check_footage
from aiprod_components.stages import make_stage
from aiprod_components.values import InputImage, VideoShape
from benchmarks.measuring import read_options, save
from testbed.footage import phone_clip, phone_photo
from testbed.models.tiny_ltx2 import make_folder

RATE = 24


class ChildWatch:
    """Notes the most memory that the sandbox's child has had, whenever a stage reports progress."""

    def __init__(self) -> None:
        self.peak = 0
        self._children: list[psutil.Process] | None = None

    def advance(self, done: int, total: int) -> None:
        if self._children is None:
            self._children = psutil.Process().children()
        running = [child for child in self._children if child.is_running()]
        self.peak = max(self.peak, sum(_read_bytes(child.pid, "VmHWM") for child in running))


def main() -> None:
    read_options(__doc__)
    results: dict[str, Any] = {}
    with TemporaryDirectory() as scratch:
        make_folder(folder := Path(scratch, "ltx2"), "2.3")
        for name, calls in make_cases().items():
            with ProcessPoolExecutor(1, get_context("spawn")) as process:
                results[name] = process.submit(measure, folder, calls).result()
            sys.stdout.write(f"{name}: {results[name]}\n")
    save("uploads", {"cases": results}, packages=("torch", "av", "pillow", "scipy"))


def make_cases() -> dict[str, list[Any]]:
    clip = phone_clip(121, frame_rate=RATE)
    short = check_footage(clip, field="clip")
    long = check_footage(_repeat(clip, times=4), field="clip")
    photo = InputImage(phone_photo())
    return {
        "retake of 5 s": [EncodeFootage(short, 0, VideoShape(121, 1088, 1920, RATE), None)],
        "retake of 20 s": [EncodeFootage(long, 0, VideoShape(481, 1088, 1920, RATE), None)],
        "canny": [EncodeFootage(short, 0, VideoShape(121, 544, 960, RATE), "canny")],
        "photo": [EncodeImage(photo, 544, 960), EncodeImage(photo, 1088, 1920)],
    }


def measure(folder: Path, calls: list[Any]) -> dict[str, float]:
    """Return the CPU seconds of preparing the calls, and the memory of preparing and computing them."""
    torch.set_num_threads(1)
    family = outlined(make_family("ltx2", weights=str(folder)))
    stage = make_stage("vae_encoder", family, device=META)
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    idle = _read_bytes(os.getpid(), "VmRSS")
    watch = ChildWatch()
    began = _cpu_seconds()
    prepared = [stage.prepare(call, watch) for call in calls]
    seconds = _cpu_seconds() - began
    with Meter():
        for each in prepared:
            stage.run(each, watch)
    return {
        "cpu_seconds": round(seconds, 1),
        "idle_bytes": idle,
        "added_bytes": _read_bytes(os.getpid(), "VmHWM") - idle,
        "child_bytes": watch.peak,
    }


def _repeat(clip: bytes, *, times: int) -> bytes:
    """Return an mp4 that plays a clip several times, without encoding it again."""
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as target, av.open(io.BytesIO(clip), "r") as source:
        video = source.streams.video[0]
        stream = target.add_stream_from_template(video)
        for number in range(times):
            source.seek(0)
            shift = number * (video.duration or 0)
            for packet in source.demux(video):
                if packet.pts is not None and packet.dts is not None:
                    packet.pts += shift
                    packet.dts += shift
                    packet.stream = stream
                    target.mux(packet)
    return file.getvalue()


def _cpu_seconds() -> float:
    return sum(os.times()[:4])


def _read_bytes(pid: int, name: str) -> int:
    found = re.search(rf"{name}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return 1024 * int(found[1]) if found else 0


if __name__ == "__main__":
    main()
