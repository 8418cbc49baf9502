"""Stand-ins for `films.py`: stages that wait instead of computing, and pass on real frames.

The folder that `SIMULATED_STAGES` names has each stage's seconds, and the times at which the denoiser has worked.
"""

import json
import os
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields, replace
from functools import cache
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from aiprod_components.calls import DecodeVideo
from aiprod_components.declarations import FRAMES, Plugin, Stage
from aiprod_components.families.architecture import Lazy, StageCode
from aiprod_components.families.base import Family
from aiprod_components.families.options import Options
from aiprod_components.finishing import InterpolationFields, UpscalingFields, interpolated, upscaled
from aiprod_components.plan import Call
from aiprod_components.stages.base import Progress
from aiprod_components.stages.plugin_stage import StageCall
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import FRAMES_PER_COPY, Pixels
from aiprod_components.tensors import Latents, Waveform
from benchmarks.scaling import simulated_gpus
from testbed.footage import real_frames

NAME = simulated_gpus.NAME
RECORD = f"{__name__}:ARCHITECTURE"
PLUGIN = f"{__name__}:WAITING"
SECONDS_FILE = "seconds.json"
DENOISING_FILE = "denoising.txt"
REAL_FRAMES = 32  # that are played forth and back


def set_seconds(folder: Path, seconds: Mapping[str, float]) -> None:
    (folder / SECONDS_FILE).write_text(json.dumps(seconds))


def take_denoising(folder: Path) -> tuple[float, float]:
    """Return when the denoiser has first begun and last ended, since the last call."""
    times = list(map(float, (folder / DENOISING_FILE).read_text().split()))
    (folder / DENOISING_FILE).unlink()
    return min(times), max(times)


def _wait(stage: str, *, fraction: float = 1.0) -> None:
    folder = Path(os.environ["SIMULATED_STAGES"])
    began = time.time()
    time.sleep(fraction * json.loads((folder / SECONDS_FILE).read_text()).get(stage, 0.01))
    if stage == "denoiser":
        with (folder / DENOISING_FILE).open("a") as file:
            file.write(f"{began} {time.time()}\n")


class Waiting:
    def __init__(self, family: Family, *, device: torch.device) -> None:
        pass

    def run(self, call: Call[Any], progress: Progress) -> Latents | Waveform:
        _wait(call.stage)
        return Waveform(torch.zeros(1, 2, 5 * 48_000), 48_000) if call.stage == "audio_decoder" else Latents(torch.zeros(1, 1, 1, 1, 1))


@cache
def _film(width: int, height: int) -> Tensor:
    return torch.from_numpy(real_frames(REAL_FRAMES, width=width, height=height))


class WaitingDecoder(VideoDecoder):
    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        video = call.video
        turning = (torch.arange(video.num_frames) % (2 * REAL_FRAMES - 2) - (REAL_FRAMES - 1)).abs()
        for numbers in turning.split(FRAMES_PER_COPY):
            _wait(call.stage, fraction=len(numbers) / video.num_frames)
            yield _film(video.width, video.height)[numbers][None]


class WaitingFinisher:
    """Repeats frames or pixels, up to the shape that the real stage makes."""

    def __init__(self, options: object, device: torch.device) -> None:
        pass

    def run(self, pieces: Iterator[Tensor], call: StageCall) -> Iterator[Tensor]:
        scale = call.result.width // call.video.width
        _wait("upscaler" if scale > 1 else "interpolator")
        frames = torch.cat(list(pieces))
        numbers = torch.linspace(0, len(frames) - 1, call.result.num_frames).long()
        yield frames[numbers].repeat_interleave(scale, dim=1).repeat_interleave(scale, dim=2)


class FinishingFields(InterpolationFields, UpscalingFields):
    pass


WAITING = Plugin(
    fields=FinishingFields,
    stages=[
        Stage("interpolator", WaitingFinisher, takes=FRAMES, when=lambda fields: fields.is_wanted, shape=interpolated),
        Stage("upscaler", WaitingFinisher, takes=FRAMES, when=lambda fields: fields.upscale_by > 1, shape=upscaled),
    ],
)
STAGES = {"text_encoder": Waiting, "denoiser": Waiting, "audio_decoder": Waiting, "vae_decoder": WaitingDecoder}
ARCHITECTURE = replace(
    simulated_gpus.ARCHITECTURE,
    make=Lazy(f"{__name__}:make"),
    stages={name: StageCode(code) for name, code in STAGES.items()},
    pipelines=("ti2vid_one_stage",),
)


@dataclass(frozen=True, kw_only=True)
class FilmFamily(simulated_gpus.SimulatedFamily):
    architecture = ARCHITECTURE


def make(name: str, weights: str, options: Options) -> Family:
    simulated = simulated_gpus.make(name, weights, options)
    return FilmFamily(**{each.name: getattr(simulated, each.name) for each in fields(Family)})
