"""Measure the host's part in training a new model, beside what its plan says; writes results/training_host.json.

python -m benchmarks.training.host [--clips 30 --steps 24]

The clips are Big Buck Bunny at 1080p and 15 Mbit a second. The run is of the tiny size. It computes in its main thread alone, so all
other CPU time is the host's. It keeps as few decoded spans as one of the specified size does. About 10 minutes; Linux only.
"""

import json
import os
import sys
import tempfile
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any
from unittest.mock import patch

from aiprod.cli.training.data import TerminalWatcher
from aiprod.training.data.archive import split_videos
from aiprod.training.estimate import needs as training_needs
from aiprod.training.estimate.gpu import choose_target
from aiprod.training.estimate.host import cpu_seconds
from aiprod.training.estimate.needs import RunNeeds
from aiprod.training.estimate.plan import estimate_needs, fit_recipe
from aiprod.training.pretrain import pixels
from aiprod.training.pretrain.planner import ModelRun, plan_model
from aiprod.training.pretrain.run import train_model
from aiprod.training.pretrain.sizes import SPECIFIED, TINY
from aiprod_components.values import VideoShape
from benchmarks.measuring import read_options, save
from testbed.footage import phone_clip

PARTS = ("vae", "simple", "upsampler", "audio_vae")  # one for each way in which clips are read
COMMON = {"text_encoder": "google/flan-t5-small", "caption": "A rabbit leaves its burrow"}


def main() -> None:
    options = read_options(__doc__, clips=30, steps=24)
    film = phone_clip(121, frame_rate=24, has_sound=True)
    os.environ.setdefault("HF_HOME", str(Path.home() / ".cache/huggingface"))
    with tempfile.TemporaryDirectory() as scratch:
        os.environ["XDG_CACHE_HOME"] = scratch
        result = {"h100": _on_an_h100(film, Path(scratch) / "h100")}
        sys.stdout.write(json.dumps(result) + "\n")
        result["run"] = _beside_a_run(_copies(film, options.clips, Path(scratch) / "run/clips"), steps=options.steps)
    save("training_host", vars(options) | result, packages=("torch", "av"))
    sys.stdout.write(json.dumps(result["run"]) + "\n")


def _copies(clip: bytes, count: int, folder: Path) -> Path:
    """Write files that differ by a box which players skip."""
    folder.mkdir(parents=True)
    for number in range(count):
        (folder / f"{number}.mp4").write_bytes(clip + b"\0\0\0\x0cfree" + number.to_bytes(4))
    return folder


def _plan(clips: Path, **user_settings: Any) -> ModelRun:
    user_settings |= COMMON | {"output": str(clips.parent / "model")}
    return plan_model(clips, user_settings, parts=PARTS, folder=clips.parent / "run", watcher=TerminalWatcher(), fit=fit_recipe)


def _needs(run: ModelRun) -> RunNeeds:
    return estimate_needs(run.recipe, run.footage, choose_target(run.recipe))


def _on_an_h100(film: bytes, folder: Path) -> dict[str, Any]:
    """Compute 150 hours with 16 cores, from the measured costs of the clips that splitting makes."""
    films = _copies(film, 1, folder / "films")
    (split,) = split_videos([films / "0.mp4"], folder / "split", source_root=films, longest=5.0, side=720, watch=lambda seconds: None)
    run = _plan(_copies(split.clips[0].read_bytes(), 4, folder / "clips"), new_model="specified", card="h100", hours=150, threads=16)
    needs = _needs(run)
    whole = needs.time_left(run.recipe.trained_parts)
    times = {"all": whole, "checking": needs.checking, "encoding": needs.encoding}
    return {
        "costs": needs.host.model_dump(),
        "idle": 1 - whole.busy / whole.seconds,
        **{name: asdict(each) for name, each in times.items()},
    }


def _beside_a_run(clips: Path, *, steps: int) -> dict[str, float]:
    tiny, specified = (VideoShape(**size.model.video.model_dump()).pixels for size in (TINY, SPECIFIED))
    kept = pixels.FRAME_CACHE_BYTES * tiny // specified
    with patch.object(pixels, "FRAME_CACHE_BYTES", kept), patch.object(training_needs, "FRAME_CACHE_BYTES", kept):
        before = cpu_seconds() - time.thread_time()
        run = _plan(clips, new_model="tiny", steps=steps, threads=1, device="cpu")
        run.folder.mkdir()
        train_model(run, watcher=TerminalWatcher())
        measured = cpu_seconds() - time.thread_time() - before
        planned = _needs(run).time_left(PARTS).host
    return {"measured": measured, "planned": planned, "ratio": planned / measured}


if __name__ == "__main__":
    main()
