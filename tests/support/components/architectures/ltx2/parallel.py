"""Requests whose results must not depend on the number of ranks."""

from typing import Any

from torch import Tensor

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.local import LocalStages
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from aiprod_components.values import InputImage
from tests.support.components.architectures.ltx2.desk import Results, calls_of
from tests.support.components.architectures.ltx2.media import picture

# Sums of other sizes are made in another order.
TOLERANCE = 1e-5


def apart(one: tuple[Tensor, ...], other: tuple[Tensor, ...]) -> float:
    """The greatest difference, as a part of the greatest value."""
    return max(((mine - theirs).abs().max() / theirs.abs().max()).item() for mine, theirs in zip(one, other, strict=True))


PROMPT = {"prompt": "a cat walks over wet stones", "seed": 7}
REQUESTS: dict[str, dict[str, Any]] = {
    "text": {"pipeline": "ti2vid_one_stage", "num_frames": 9, "height": 64, "width": 96},
    # 27 tokens, of which the first frame's have a noise level of their own.
    "image": {
        "pipeline": "ti2vid_one_stage",
        "num_frames": 17,
        "height": 96,
        "width": 96,
        "image": {"picture": InputImage(picture(96, 96))},
    },
    "keyframes": {
        "num_frames": 17,
        "height": 64,
        "width": 128,
        "keyframes": [
            {"picture": InputImage(picture(64, 64)), "frame": 0},
            {"picture": InputImage(picture(64, 64, 1)), "frame": 9, "strength": 0.7},
        ],
    },
    "a LoRA": {"pipeline": "ti2vid_one_stage", "num_frames": 9, "height": 64, "width": 64, "loras": [{"name": "dolly"}]},
    "a sound alone, beside a token of pictures for each rank": {"pipeline": "text_to_audio", "num_frames": 12},
}


def call_of(step: str, request: dict[str, Any], stages: LocalStages, family: LTX2Family) -> tuple[Any, Any]:
    """With what feeds it, and its answer in one process."""
    plan = parse_request(request, family=family).plan(family)
    results = Results(plan, stages)
    return fill(calls_of(plan)[step], results), results[step]


def latents_apart(one: Any, other: Any) -> float:
    """Return how far two results are apart, in their sound and, where there are any, their pictures."""
    parts = [name for name in ("video", "audio") if hasattr(one, name)]
    return apart(*(tuple(getattr(latents, name) for name in parts) for latents in (one, other)))
