"""The requests that are measured, and their files, which are written once to build/idle_cards."""

import base64
import json
import mmap
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from benchmarks.measuring import ROOT
from testbed.footage import phone_clip, phone_photo, real_frames

FILES = ROOT / "build/idle_cards"
LORA_RANK = 64


@dataclass(frozen=True)
class Model:
    """A published model, the name of its family, its cards in pools, and its LoRAs with their settings."""

    name: str
    family: str
    cards: int
    loras: Mapping[str, Mapping[str, Any]] = field(default_factory=dict[str, Any])

    def folder(self) -> Path:
        return _write_once(self.name, self._write)

    def _write(self, folder: Path) -> None:
        from testbed.models.tiny_diffusers import write_model  # diffusers takes seconds to import
        from testbed.models.true_sizes import write_true_lora, write_true_model

        write_true_model(self.name, folder, tiny=lambda name: write_model(name, folder.with_name("tiny")))
        for name, settings in self.loras.items():
            file = folder / "loras" / f"{name}.safetensors"
            write_true_lora(folder, file, rank=LORA_RANK)
            file.with_suffix(".json").write_text(json.dumps(settings))


@dataclass(frozen=True)
class Workload:
    """A request. `upload` returns the field with its file."""

    title: str
    model: Model
    width: int
    height: int
    frames: int
    fields: Mapping[str, Any] = field(default_factory=dict[str, Any])
    upload: Callable[[], dict[str, str]] = dict

    def make_request(self) -> dict[str, Any]:
        """Return a body whose prompt and upload are new, so that no step is found in the cache."""
        shape = {"size": f"{self.width}x{self.height}", "num_frames": self.frames}
        prompt = f"a rabbit {uuid.uuid4().hex[:8]}"
        return {"model": self.model.family, "prompt": prompt, **shape, **self.fields, **self.upload()}


def write_footage(height: int, width: int) -> Path:
    """Return the file with the frames of the videos of a size."""
    count = next(each.frames for each in WORKLOADS.values() if (each.height, each.width) == (height, width))
    return _write_once(f"{width}x{height}x{count}.npy", lambda file: np.save(file, real_frames(count, width=width, height=height)))


@cache
def footage_of(height: int, width: int) -> np.ndarray:
    """Return those frames in shared memory, which does not count as the server's. A file's pages could be evicted."""
    stored = np.load(write_footage(height, width), mmap_mode="r")
    frames = np.frombuffer(mmap.mmap(-1, stored.nbytes), np.uint8).reshape(stored.shape)
    frames[:] = stored
    return frames


def _upload_photo() -> dict[str, str]:
    file = _write_once("photo.jpg", lambda file: file.write_bytes(phone_photo()))
    return {"input_reference": _as_new_url(file, "image/jpeg")}


def _upload_clip() -> dict[str, str]:
    file = _write_once("clip.mp4", lambda file: file.write_bytes(phone_clip(has_sound=True)))
    return {"reference_video": _as_new_url(file, "video/mp4")}


def _as_new_url(file: Path, media_type: str) -> str:
    padding = (24).to_bytes(4) + b"free" + uuid.uuid4().bytes  # a box of mp4; JPEG ends before it
    return f"data:{media_type};base64,{base64.b64encode(file.read_bytes() + padding).decode()}"


def _write_once(name: str, write: Callable[[Path], object]) -> Path:
    path = FILES / name
    if not path.exists():
        FILES.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=FILES) as scratch:
            write(Path(scratch, name))
            Path(scratch, name).rename(path)
    return path


FASTWAN = Model("fastwan2.2-5b", "simulated-fastwan", cards=2)
A14B = Model("wan2.2-i2v", "simulated-a14b", cards=2)
LTX = Model("ltx2.3-distilled", "ltx2", cards=3, loras={"canny": {"control": "canny", "downscale": 1}})
FOUR_STEPS = {"num_inference_steps": 4, "guidance_scale": 1.0, "guidance_scale_2": 1.0}
RETAKE = {"pipeline": "retake", "fps": 24, "from_seconds": 1, "to_seconds": 3}
CANNY = {"pipeline": "ic_lora", "fps": 24, "control": "canny"}
WORKLOADS = {
    "fastwan": Workload("FastWan 5B", FASTWAN, 1280, 704, 121),
    "a14b": Workload("A14B in four steps, from a photo", A14B, 832, 480, 81, FOUR_STEPS, _upload_photo),
    "ltx": Workload("LTX-2.3 distilled, with audio", LTX, 1920, 1088, 121, {"pipeline": "distilled"}),
    "retake": Workload("LTX-2.3 distilled, retake", LTX, 1920, 1088, 121, RETAKE, _upload_clip),
    "canny": Workload("LTX-2.3 distilled, `canny`", LTX, 1920, 1088, 121, CANNY, _upload_clip),
}
FORMS = ("shared", "pools")
