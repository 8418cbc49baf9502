"""Interleave two requests on the pretend device; report whether each gives its usual result, and how often both were on the device."""

import threading
from collections.abc import Sequence
from concurrent.futures import wait
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any

import torch

from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from testbed.pretend_device import PRETEND, PretendTensor
from tests.support.components.stages.on_a_device import SMALL, family_for


def take_turns(model: str, folder: str) -> tuple[list[bool], int]:
    torch.set_num_threads(1)
    family = family_for(model, Path(folder))
    stages = LocalStages(family, device=PRETEND)
    stage: Any = stages["denoiser"]
    calls = list[Any]()
    for frames, steps in ((17, 8), (9, 2)):  # the second one is shorter, and overtakes the first
        plan = parse_request({**SMALL, "num_frames": frames, "num_inference_steps": steps}, family=family).plan(family)
        planned = {step.name: step for step in plan.steps}
        prompts = {name: stages["text_encoder"].run(planned[name].call, NoProgress()) for name in planned["draft"].inputs}
        calls.append(fill(planned["draft"].call, prompts))
    alone = [stage.run(call, NoProgress()) for call in calls]

    turns, step, crowded = [Task(call, lambda: stage, progress=CallProgress()) for call in calls], stage.step, 0

    def watched(states: Sequence[Any]) -> Any:
        nonlocal crowded
        crowded += sum(_is_on_device(turn.state) for turn in turns if not turn.future.done()) - len(states)
        return step(states)

    stage.step, thread, gate = watched, StageThread("denoiser"), threading.Event()
    thread.submit(gate.wait)  # until both are there
    answers = [thread.submit_task(turn) for turn in turns]
    gate.set()
    wait(answers)
    return [torch.equal(answer.result().video, made.video) for answer, made in zip(answers, alone, strict=True)], crowded


def _is_on_device(value: Any) -> bool:
    parts = vars(value) if is_dataclass(value) else value
    parts = tuple(parts.values()) if isinstance(parts, dict) else parts
    return isinstance(value, PretendTensor) or (isinstance(parts, tuple) and any(map(_is_on_device, parts)))
