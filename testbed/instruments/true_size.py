"""Count the work of whole videos at true size."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import reduce
from pathlib import Path
from typing import Any, TypedDict

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.memory.fit import fit_together, time_lone_video
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds
from aiprod.capacity.sample_requests import PROMPT, UNGUIDED, grey_image
from aiprod_components.architectures import make_family
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.pipelines import parse_request
from aiprod_components.values import InputImage
from testbed.models.true_sizes import NAMED_LTX2, write_true_lora

CARD = find_gpu("H100")
LARGE = {"width": 1280, "height": 704, "num_frames": 121}
SMALL = {"width": 832, "height": 480, "num_frames": 81}
LORA = "style"
RANK = 64
FolderOf = Callable[[str], Path]  # a model's short name -> its folder at true size


class Figures(TypedDict):
    """What a video takes. Memory is the most that any of its stages takes, with its weights and beside them.

    `seconds` are those with all weights on the card, of which it computes for `card_seconds`.
    A host that is twice as fast gives `fast_host_seconds`.
    A lone video in a shared process takes `lone_seconds`, and that process `main_memory_gb`.
    """

    seconds: float
    card_seconds: float
    fast_host_seconds: float
    lone_seconds: float
    main_memory_gb: float
    tflop: float
    moved_gb: float
    launches: float
    peak_gb: float
    working_gb: float


@dataclass(frozen=True)
class Workload:
    """A request to a model."""

    title: str
    model: str
    fields: Mapping[str, Any]


WORKLOADS = {
    "5b": Workload("Wan 2.2 5B, 50 steps", "wan2.2-5b", LARGE),
    "fastwan": Workload("FastWan 5B, 3 steps", "fastwan2.2-5b", LARGE),
    "a14b": Workload(
        "Wan 2.2 A14B image-to-video, 4 steps with a LoRA",
        "wan2.2-i2v",
        {**SMALL, "num_inference_steps": 4, "guidance_scale": 1.0, "guidance_scale_2": 1.0, "loras": [{"name": LORA}]},
    ),
    "ltx": Workload("LTX-2.3, 30 steps of 4 passes", "ltx2.3", LARGE),
    "ltx-like": Workload(
        "LTX-2.3, 40 steps of 2 passes", "ltx2.3", {**LARGE, **UNGUIDED, "num_inference_steps": 40, "guidance_scale": 4.0}
    ),
    "aiprod": Workload("AIPROD v2, 40 steps of 2 passes", "aiprod", LARGE),
}


def count(workload: Workload, folder_of: FolderOf, **options: Any) -> Mapping[str, StageNeeds]:
    """Rehearse a workload, and return what each of its steps needs."""
    return rehearse_workload(workload, folder_of, **options)[0].steps


def rehearse_workload(workload: Workload, folder_of: FolderOf, **options: Any) -> tuple[Rehearsal, Family]:
    family = _family_of(workload, folder_of, options)
    fields = {"prompt": PROMPT, **workload.fields}
    if "image" in family.required_fields:
        fields["image"] = {"picture": InputImage(grey_image(family))}
    return Rehearsal(family, parse_request(fields, family=family).plan(family)), family


def _family_of(workload: Workload, folder_of: FolderOf, options: Mapping[str, Any]) -> Family:
    if workload.model == "aiprod":
        return make_family("aiprod", weights=RANDOM_WEIGHTS, **options)
    folder = folder_of(workload.model)
    if "loras" in workload.fields:
        loras = folder.with_name("loras")
        write_true_lora(folder, loras / f"{LORA}.safetensors", rank=RANK)
        options = {**options, "loras": str(loras)}
    return make_family("ltx2" if workload.model in NAMED_LTX2 else "wan", weights=str(folder), **options)


def figures_of(rehearsal: Rehearsal, family: Family) -> Figures:
    steps = rehearsal.steps
    whole = reduce(StageNeeds.followed_by, steps.values())
    return Figures(
        seconds=round(sum(needs.seconds(CARD) for needs in steps.values()), 2),
        card_seconds=round(whole.gpu_seconds(CARD), 2),
        fast_host_seconds=round(sum(max(each.gpu_seconds(CARD), each.launch_seconds(CARD) / 2) for each in steps.values()), 2),
        lone_seconds=round(time_lone_video(rehearsal, family, CARD).seconds, 2),
        main_memory_gb=round(fit_together(rehearsal, family, CARD).ram_bytes / 1e9),
        tflop=round(whole.flops / 1e12),
        moved_gb=round(whole.moved_bytes / 1e9),
        launches=round(whole.launches),
        peak_gb=round(whole.peak_bytes / 1e9, 1),
        working_gb=round(max(needs.working_bytes for needs in steps.values()) / 1e9, 1),
    )
