"""A model of diffusers in replicas, as Ray Serve makes them: the results travel sealed, and give the same frames."""

import asyncio
from typing import Any

from aiprod_components.local import LocalStages, best_device, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import stages_of
from deployments.config.settings import FamilyArgs
from deployments.messages.envelope import Envelope
from deployments.messages.orders import Order
from deployments.replica.replica import StageReplica
from tests.support.components.architectures.diffusers.fixtures import FolderOf

ASKED = {"prompt": "a red ball", "num_frames": 5, "height": 32, "width": 32, "num_inference_steps": 2, "seed": 3}


def test_replicas_make_the_frames_of_one_process(folder_of: FolderOf) -> None:
    args = FamilyArgs(name="wan", weights=str(folder_of("wan-2.2-a14b")), precision="float32")
    family = args.make()
    plan = parse_request(ASKED, family=family).plan(family)

    async def run() -> Any:
        replicas = {stage: StageReplica(args, stage) for stage in stages_of(family)}
        results: dict[str, Envelope] = {}
        for step in plan.steps:
            inputs = {name: results[name] for name in step.inputs}
            results[step.name] = await replicas[step.call.stage].run(Order(step.name, step.call), **inputs)
        return results[plan.output].open()

    here = run_plan(plan, stages=LocalStages(family, device=best_device()))
    assert asyncio.run(run()).frames_digest == here.frames_digest
