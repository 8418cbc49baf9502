"""Ask any family for a video that is as small as it makes them, and compare what its steps yield."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves

from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress, StageTable
from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines import default_pipeline, fields_of, parse_request
from aiprod_components.plan import Plan, fill
from aiprod_components.tensors import TensorTree
from aiprod_components.values import InputImage, Video
from tests.support.bodies import picture

CPU = torch.device("cpu")
PROMPT = 'a sign that says "OPEN"'  # HunyuanVideo has a second text encoder for quoted words alone
# float8 has three bits of mantissa, so each weight is up to 6 % off, and random networks amplify that. Unrelated results are 1.4 apart.
NEAR = 0.5


def plan_small_video(family: Family, **more: Any) -> Plan:
    """Plan a video of the family's default pipeline in two steps, from a picture where it takes one."""
    limits, takes = family.limits, fields_of(default_pipeline(family), family)
    fields = {"prompt": PROMPT, "seed": 1, "num_inference_steps": 2, "image": {"picture": InputImage(picture())}}
    fields = {name: value for name, value in fields.items() if name in takes}
    side = parse_request(fields, family=family).sides(family)[0]
    frames = min(max(family.grid.frames_in(2), limits.min_frames), limits.max_frames)
    return parse_request(fields | {"height": side, "width": side, "num_frames": frames} | more, family=family).plan(family)


def run_steps(plan: Plan, stages: StageTable) -> dict[str, Any]:
    """Return the result of every step."""
    results: dict[str, Any] = {}
    for step in plan.steps:
        results[step.name] = stages[step.stage_id].run(fill(step.call, results), NoProgress())
    return results


def distances(results: Mapping[str, Any], expected: Mapping[str, Any]) -> dict[str, float]:
    """Return how far each step's numbers are from those expected, as a share of their size. NaN is infinitely far."""
    pairs = {step: (_numbers_in(results[step]), _numbers_in(result)) for step, result in expected.items()}
    return {step: float(((one - other).norm() / other.norm()).nan_to_num(torch.inf)) for step, (one, other) in pairs.items()}


def _numbers_in(result: Any) -> Tensor:
    if isinstance(result, Video):
        return decode_video(result.data).flatten() - 127.5
    leaves = tree_leaves(
        result.open(CPU) if isinstance(result, TensorTree) else {**vars(result), "picture": None}
    )  # its pixels would outweigh all
    return torch.cat([leaf.flatten().float() for leaf in leaves if isinstance(leaf, Tensor) and leaf.is_floating_point()])
