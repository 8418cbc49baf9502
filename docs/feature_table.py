"""Derive the table of features.md from what each model's family accepts, without weights or the hub."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from tempfile import TemporaryDirectory
from typing import Any

from aiprod.capacity.sample_requests import default_request
from aiprod.capacity.shipped_configs import shipped_configs
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import FAMILIES, family_without_weights, make_family
from aiprod_components.calls import Denoise, Sample
from aiprod_components.calls.skips import Skips
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.families.base import FLOW_STAGE, RANDOM_WEIGHTS, REGULAR_ACCELERATION, Family
from aiprod_components.families.division import GUIDANCE_PARALLEL
from aiprod_components.families.options import FLOAT8, GROUP_OFFLOAD
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.pipelines import fields_of, parse_request, pipelines_of
from aiprod_components.pipelines.features.step_skipping import skipping_error

YES = "yes"
NO = "no"


@dataclass(frozen=True)
class Model:
    """A family's name and args. `note` tells it from others of that name."""

    name: str
    args: Mapping[str, Any] = field(default_factory=dict[str, Any])
    note: str = ""

    @property
    def label(self) -> str:
        return f"`{self.name}` {self.note}".strip()

    @cached_property
    def family(self) -> Family:
        return self.make()

    def make(self, **options: Any) -> Family:
        """Make the family with these options. Raises ConfigError for those that it refuses."""
        published = CATALOGUE.get(self.name)
        architecture = published and published.architecture
        # No configs of LTX-2.5 are shipped, but its architecture describes each version without them.
        if architecture in FAMILIES and (family := family_without_weights(architecture, hint=self.name)):
            return replace(family, options=family.options.changed(**options))
        return make_family(self.name, **self.args, **options)


def list_models() -> Iterator[Model]:
    yield Model("miniature")
    yield Model("aiprod", {"weights": RANDOM_WEIGHTS}, "(AIPROD v2 at full size)")
    for name in CATALOGUE:
        yield Model(name)
        if name == "minimax-h3":
            yield Model(name, {"workflow": "ref2va"}, "with `workflow: ref2va`")


def _mark(has_feature: bool) -> str:
    return YES if has_feature else NO


def _fields(family: Family) -> set[str]:
    """Return the fields of all pipelines that generate. `optical_flow` only analyses a video."""
    return {name for pipeline in pipelines_of(family) if pipeline != FLOW_STAGE for name in fields_of(pipeline, family)}


def _takes_field(name: str) -> Callable[[Model], str]:
    return lambda model: _mark(name in _fields(model.family))


def _takes_option(**option: Any) -> Callable[[Model], str]:
    def cell(model: Model) -> str:
        try:
            model.make(**option)
        except ConfigError:
            return NO
        return YES

    return cell


def _plans_from_text(family: Family, *, frames: int) -> bool:
    length = {} if frames == family.video.num_frames else {"num_frames": frames}
    try:
        parse_request({"prompt": "a fox", **length}, family=family).plan(family)
    except InvalidRequestError:
        return False
    return True


def _text_to_video(model: Model) -> str:
    frames = model.family.video.num_frames
    return _mark(frames > 1 and _plans_from_text(model.family, frames=frames))


def _keyframes(model: Model) -> str:
    fields = _fields(model.family)
    if "keyframes" in fields:
        return YES
    return "last frame" if "last_frame" in fields else NO


def _training(model: Model) -> str:
    try:
        hooks_of(model.family)
    except InvalidRequestError:
        return NO
    return YES


def _sequence_parallelism(model: Model) -> str:
    if model.family.sharing_error("denoiser"):
        return NO
    return "CFG only" if model.family.parallelism.parallel == GUIDANCE_PARALLEL else YES


def _step_skipping(model: Model) -> str:
    """Plan the default video with `acceleration: regular`, and look at what its first stage skips."""
    family = replace(model.family, acceleration=REGULAR_ACCELERATION)
    plan = default_request(family).plan(family)
    parts = [part for step in plan.steps for part in step.parts]
    if any(isinstance(part, Skips) for part in parts):
        return YES
    sampled = next(part for part in parts if isinstance(part, Denoise | Sample))
    return NO if skipping_error(sampled, family) else "calibrate"


@dataclass(frozen=True)
class Feature:
    """A column: its title, a model's cell, and how the feature is used."""

    title: str
    cell: Callable[[Model], str]
    use: str


FEATURES = (
    Feature("text-to-video", _text_to_video, "Send [a prompt alone](../videos/videos.md)."),
    Feature("text-to-image", lambda model: _mark(_plans_from_text(model.family, frames=1)), "Send a prompt, and ask for one frame."),
    Feature("image-to-video", _takes_field("image"), "Send [the first frame](../videos/videos.md) as `input_reference`."),
    Feature(
        "keyframes", _keyframes, "Send [`keyframes`](../videos/videos.md) for any frames. *last frame*: the model takes only `last_frame`."
    ),
    Feature("reference images", _takes_field("reference_images"), "Send `reference_images` of people or things that the video shows."),
    Feature(
        "video-to-video, control",
        _takes_field("reference_video"),
        "Send a `reference_video`. AIPROD v2 and LTX-2 need an in-context LoRA to [follow it](../videos/controls.md), "
        "but none to retake a part.",
    ),
    Feature("inpainting", _takes_field("mask"), "Send a video and [a `mask`](../videos/edits.md)."),
    Feature(
        "audio",
        lambda model: _mark(model.family.makes_audio),
        "The model generates audio with the video. AIPROD v2 does so only if its weights include the audio networks.",
    ),
    Feature("LoRA", _takes_field("loras"), "Name up to eight [`loras`](../models/models.md#loras) in a request."),
    Feature("LoRA training", _training, "Run [`aiprod train`](../training/training.md) on your clips."),
    Feature("FP8", _takes_option(precision=FLOAT8), "Set [`precision: float8`](../models/memory.md) to store the weights in FP8."),
    Feature(
        "offloading",
        _takes_option(offload=GROUP_OFFLOAD),
        "Set [`offload: group`](../models/memory.md) to keep the weights in RAM instead of VRAM.",
    ),
    Feature(
        "sequence parallelism",
        _sequence_parallelism,
        "Give the denoiser [several GPUs](../tuning/performance.md). "
        "*CFG only*: two GPUs can each take one pass of classifier-free guidance.",
    ),
    Feature(
        "step skipping",
        _step_skipping,
        "Ask for [`acceleration: regular`](../models/acceleration.md) (MagCache). The cell is for the default steps and sampler. "
        "*calibrate*: no table is shipped for them, so make one with `aiprod calibrate`.",
    ),
    Feature(
        "block cache", _takes_option(cache=0.1), "Set [`cache: 0.1`](../models/memory.md#block-cache) to skip blocks that change little."
    ),
    Feature("CUDA graphs", _takes_option(cuda_graphs=True), "Set [`cuda_graphs: true`](../tuning/performance.md#cuda-graphs)."),
)


def derive_rows() -> list[tuple[str, ...]]:
    """Return the table's rows, from a process without the hub and its cache, so that they are the same on every machine."""
    with TemporaryDirectory() as empty:
        variables = os.environ | {"HF_HUB_OFFLINE": "1", "HF_HUB_CACHE": empty}
        printed = subprocess.check_output([sys.executable, __file__], env=variables)
    return [tuple(row) for row in json.loads(printed)]


def _rows() -> list[tuple[str, ...]]:
    """Return the labels of the models and their cells. Models with equal cells share a row."""
    labels: dict[tuple[str, ...], list[str]] = {}
    with shipped_configs(warn=lambda message: None):
        for model in list_models():
            cells = tuple(feature.cell(model) for feature in FEATURES)
            labels.setdefault(cells, []).append(model.label)
    return [(", ".join(names), *cells) for cells, names in labels.items()]


if __name__ == "__main__":
    json.dump(_rows(), sys.stdout)
