"""Run requests on a tiny checkpoint, stage by stage."""

from pathlib import Path
from typing import Any, cast

import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, fill
from aiprod_components.tensors import Latents


def family_of(folder: Path, **options: Any) -> LTX2Family:
    """The family of a folder, with the LoRAs beside it where there are any."""
    loras = folder.parent / "loras"
    return cast(LTX2Family, make_family("ltx2", weights=str(folder), **{"loras": str(loras) if loras.is_dir() else None, **options}))


class Results(dict[str, Any]):
    """The results of a plan's steps. Each is made when it is first asked for, with what it needs."""

    def __init__(self, plan: Plan, stages: LocalStages) -> None:
        super().__init__()
        self._calls, self._stages = calls_of(plan), stages

    def __missing__(self, step: str) -> Any:
        call = self._calls[step]
        self[step] = result = self._stages[call.stage].run(fill(call, self), NoProgress())
        return result


class Desk:
    def __init__(self, family: LTX2Family) -> None:
        self.family = family
        self.stages = LocalStages(family, device=torch.device("cpu"))

    def ask(self, **fields: Any) -> VideoRequest:
        return parse_request(fields, family=self.family)

    def run(self, plan: Plan) -> Results:
        return Results(plan, self.stages)


def calls_of(plan: Plan) -> dict[str, Any]:
    return {step.name: step.call for step in plan.steps}


def audio_of(latents: object) -> torch.Tensor:
    audio = cast(Latents, latents).audio
    assert audio is not None
    return audio


def close(one: torch.Tensor, other: torch.Tensor) -> bool:
    """But for what is lost when numbers are normalized and back."""
    return torch.allclose(one, other, atol=1e-5)
