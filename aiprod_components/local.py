"""Run a plan's steps one after the other in this process, without Ray or a server."""

from collections.abc import Callable
from typing import Any, Protocol

import torch

from aiprod_components.calls import DecodeVideo, DenoiseAgain
from aiprod_components.devices.detection import CPU, chosen_device
from aiprod_components.families.base import Family
from aiprod_components.plan import Plan, Step, fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.base import Progress, Stage
from aiprod_components.values import UnenhancedPrompt, Video


class NoProgress:
    """A `Progress` that ignores all updates."""

    def advance(self, done: int, total: int) -> None:
        pass


class StageTable(Protocol):
    """Looks up a loaded stage by its name, as `Step.stage_id` gives it."""

    def __getitem__(self, name: str) -> Stage[Any, Any]: ...


class LocalStages:
    """A family's stages in this process. Each is loaded at its first use."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._family = family
        self._device = device
        self._loaded: dict[str, Stage[Any, Any]] = {}

    def __getitem__(self, name: str) -> Stage[Any, Any]:
        if name not in self._loaded:
            self._loaded[name] = make_stage(name, self._family, device=self._device)
        return self._loaded[name]


def run_plan(
    plan: Plan,
    *,
    stages: StageTable,
    watch: Callable[[Step], Progress] = lambda step: NoProgress(),
    warn: Callable[[str], None] = lambda warning: None,
) -> Any:
    """Run the steps in order, and return the result of the plan's output step.

    `watch` is called for each step that runs, and returns the `Progress` object for that step.
    """
    results: dict[str, Any] = {}
    last_readers = {name: step.name for step in plan.steps for name in step.inputs}
    for step in plan.steps:
        call = fill(step.call, results)  # replaces references to earlier steps with their results
        # A `DenoiseAgain` call tries for a better draft. If the best draft so far is good enough, `answer` returns
        # that draft, and the stage is not called.
        known = call.answer() if isinstance(call, DenoiseAgain) else None
        results[step.name] = stages[step.stage_id].run(call, watch(step)) if known is None else known
        for name in step.inputs:
            if last_readers[name] == step.name and name != plan.output:
                del results[name]  # such as the raw frames of a film's shot
        if isinstance(result := results[step.name], UnenhancedPrompt):
            warn(result.warning)
        if isinstance(call, DecodeVideo) and isinstance(result, Video) and result.shape != call.video:  # only on the generic path
            warn(f"{call.video.describe()} became {result.shape.describe()} in {plan.family}'s pipeline")
    return results[plan.output]


def best_device() -> torch.device:
    """Return the GPU (CUDA or Apple's) if there is one, else the CPU. Raises ConfigError for an invalid AIPROD_DEVICE."""
    return chosen_device() or torch.accelerator.current_accelerator(check_available=True) or CPU
