"""Measure the features that need no server: GIFs, frame interpolation, datasets and keys."""

import io
import json
import secrets
from contextlib import closing
from functools import cache
from itertools import pairwise
from pathlib import Path

import av
import numpy as np
from PIL import Image

from aiprod.cli.videos.gifs import as_gif
from benchmarks.width.bare_commands import decode
from benchmarks.width.features import COMMAND, PYTHON, Feature, Pair, Pairs, run_aiprod, run_bare
from deployments.config.defaults import API_BUILDER
from deployments.storage.admin import open_admin_storage
from testbed.footage import phone_clip, real_frames

WIDTH, HEIGHT = 640, 352
RATE = 24
CLIP_FRAMES = 24  # of a dataset's clips


@cache
def sample_clip(frames: int, *, width: int = WIDTH, height: int = HEIGHT) -> bytes:
    return phone_clip(frames, width=width, height=height, frame_rate=RATE, bits_per_second="2M")


def distinct_copy(clip: bytes) -> bytes:
    """Return an mp4 with a box of random padding, so that no cache knows it."""
    return clip + b"\0\0\0\x18free" + secrets.token_bytes(16)


def count_frames(video: bytes) -> int:
    with av.open(io.BytesIO(video), "r") as container:
        return container.streams.video[0].frames


def gif(folder: Path, frames: int) -> Pairs:
    """Pair our GIF with one by Pillow's quickest method, an octree for each frame."""
    clip = sample_clip(frames, width=1280, height=704)

    def bare() -> bytes:
        first, *others = (frame.to_image().quantize(256, Image.Quantize.FASTOCTREE) for frame in decode(clip))
        first.save(file := io.BytesIO(), "GIF", save_all=True, append_images=others, duration=1000 // RATE, loop=0, optimize=False)
        return file.getvalue()

    return {PYTHON: Pair(lambda: Image.open(io.BytesIO(as_gif(clip))).size, lambda: Image.open(io.BytesIO(bare())).size)}


def interpolation(folder: Path, new_frames: int) -> Pairs:
    """Double the frame rate. The bare call finds the same flows by OpenCV, and blends both frames after moving them halfway."""
    import cv2
    import torch

    from aiprod_components.finishing import InterpolationFields, interpolated, motion
    from aiprod_components.finishing.interpolator import Interpolator
    from aiprod_components.local import NoProgress
    from aiprod_components.stages.plugin_stage import StageCall
    from aiprod_components.values import VideoShape

    count = new_frames + 1
    frames = real_frames(count, width=WIDTH, height=HEIGHT)
    fields = InterpolationFields(frame_multiplier=2)
    shape = VideoShape(count, HEIGHT, WIDTH, RATE)
    call = StageCall(fields, "", 0, shape, interpolated(shape, fields), NoProgress())
    small_height, small_width = motion.reduce(torch.zeros(1, 3, HEIGHT, WIDTH)).shape[2:]
    places = np.stack(np.meshgrid(np.arange(WIDTH, dtype=np.float32), np.arange(HEIGHT, dtype=np.float32)), axis=-1)
    estimators = [cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM) for _ in motion.DIS_SETTINGS]
    for dis, (finest_level, patch, stride) in zip(estimators, motion.DIS_SETTINGS, strict=True):
        dis.setFinestScale(finest_level)
        dis.setPatchSize(patch)
        dis.setPatchStride(stride)

    def halfway(frame: np.ndarray, other: np.ndarray) -> np.ndarray:
        source, target = (cv2.cvtColor(cv2.resize(each, (small_width, small_height)), cv2.COLOR_RGB2GRAY) for each in (other, frame))
        flow = np.asarray(np.mean([dis.calc(source, target, None) for dis in estimators], axis=0))  # pyright: ignore
        moved = places + cv2.resize(flow, (WIDTH, HEIGHT)) * np.float32(WIDTH / small_width / 2)
        return cv2.remap(frame, moved, None, cv2.INTER_CUBIC)  # pyright: ignore

    def bare() -> int:
        return count + len([cv2.addWeighted(halfway(one, other), 0.5, halfway(other, one), 0.5, 0) for one, other in pairwise(frames)])

    def ours() -> int:
        with torch.inference_mode():
            return sum(map(len, Interpolator(None, torch.device("cpu")).run(iter(torch.from_numpy(frames).split(16)), call)))

    return {PYTHON: Pair(ours, bare)}


def dataset_check(folder: Path, clips: int) -> Pairs:
    dataset = folder / f"clips-{clips}"
    dataset.mkdir()
    for number in range(clips):
        (dataset / f"{number}.mp4").write_bytes(distinct_copy(sample_clip(CLIP_FRAMES)))
        (dataset / f"{number}.txt").write_text(f"a big red ball moves right {number}", encoding="utf-8")
    return {
        COMMAND: Pair(
            lambda: json.loads(run_aiprod("data", "check", dataset, "--json"))["used"],
            lambda: int(run_bare("check_clips", dataset, folder / "sheet.png")),
        )
    }


def keys(folder: Path, count: int) -> Pairs:
    config = folder / "keys.yaml"
    data = folder / f"keys-{count}"
    args = {"families": [{"name": "miniature"}], "data": str(data)}
    config.write_text(json.dumps({"applications": [{"import_path": API_BUILDER, "args": args}]}), encoding="utf-8")
    storage = open_admin_storage(config)
    with closing(storage.database):
        for number in range(count):
            storage.keys.create(f"tenant{number}", "", ["read", "write"], None)
    return {
        COMMAND: Pair(
            lambda: run_aiprod("keys", "list", "--config", config).count("key_"),
            lambda: run_bare("list_keys", storage.database.engine.url).count("key_"),
        )
    }


FEATURES = (
    Feature("GIF", "frames", (2, 20), gif),
    Feature("interpolation", "new frames", (1, 10), interpolation),
    Feature("dataset's check", "clips", (4, 40), dataset_check),
    Feature("list of keys", "keys", (20, 200), keys),
)
