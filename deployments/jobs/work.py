"""Describe how much compute each step of a plan needs, and serialize that for a job's row.

The capacity planner and autoscaling use these amounts.
"""

import json
from dataclasses import dataclass

from aiprod_components.plan import Plan, Step, split_stage_id


@dataclass(frozen=True)
class Task:
    """The compute that one step needs."""

    step: str  # the step's name in the plan
    family: str
    stage: str
    units: float  # the amount of compute; one unit is one token's pass through the denoiser
    inputs: tuple[int, ...]  # indexes into `TaskGraph.tasks` of the steps whose results this step takes
    input_bytes: int  # total size of those results

    @property
    def deployment(self) -> str:
        """The full name of the stage that runs the step."""
        return f"{self.family}.{self.stage}"


@dataclass(frozen=True)
class TaskGraph:
    """The tasks of a request, each after its inputs; the last one returns the video."""

    family: str
    pipeline: str
    tasks: tuple[Task, ...]


def task_graph_of(plan: Plan) -> TaskGraph:
    """Return the compute that each step of a plan needs, and which steps feed which."""
    indices = {step.name: index for index, step in enumerate(plan.steps)}
    works = [plan.work_of(step) for step in plan.steps]

    def task(step: Step, units: float) -> Task:
        inputs = tuple(indices[name] for name in step.inputs)
        input_bytes = sum(works[index].output_bytes for index in inputs)
        # A `stage_id` is STAGE for a stage of the plan's own family, and FAMILY.STAGE for a stage of another family.
        return Task(step.name, *split_stage_id(step.stage_id, family=plan.family), units, inputs, input_bytes)

    # `token_cost` is what a token costs in the step's network, relative to the denoiser.
    units = [step.call.token_cost * work.network_calls * work.tokens for step, work in zip(plan.steps, works, strict=True)]
    return TaskGraph(plan.family, plan.pipeline, tuple(task(step, amount) for step, amount in zip(plan.steps, units, strict=True)))


def tasks_to_text(graph: TaskGraph) -> str:
    """Return the text for a job's row. Jobs with equal work have equal texts, so that the database can group them."""
    stage_ids = [task.stage if task.family == graph.family else task.deployment for task in graph.tasks]
    return json.dumps(
        [[task.step, stage_id, task.units] for task, stage_id in zip(graph.tasks, stage_ids, strict=True)], separators=(",", ":")
    )


def tasks_from_text(family: str, text: str) -> tuple[Task, ...]:
    """Read the tasks from a job's row; their inputs are not stored."""
    return tuple(Task(step, *split_stage_id(stage_id, family=family), units, (), 0) for step, stage_id, units in json.loads(text))


def stage_search_text(stage_id: str) -> str:
    """Return a substring that `tasks_to_text` writes exactly if one of its tasks has this `stage_id`. SQL searches for it."""
    return f'",{json.dumps(stage_id)},'
