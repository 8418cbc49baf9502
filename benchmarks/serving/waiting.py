"""Stages that only sleep and pass tensors on, to measure what lies between stages.

Like a stage on a GPU, one that sleeps leaves the CPU free, and its duration is known.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import torch
from ray import serve
from ray.serve.handle import DeploymentHandle
from torch import Tensor

from aiprod_components.architectures import ARCHITECTURES
from aiprod_components.families.architecture import StageCode
from aiprod_components.plan import Call, Input, Plan, PlanBuilder, Ref, Step, Work
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Latents
from aiprod_components.values import LatentGrid
from deployments.config.defaults import API, DISPATCHER
from deployments.config.settings import FamilyArgs
from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob, Order, Report, Wanted
from deployments.replica.replica import StageReplica

APPLICATION = "waiting"
IDLE: dict[str, Any] = {"num_cpus": 0}


@dataclass(frozen=True)
class Leg:
    """A step with a replica of its own: its inputs, and the megabytes that it returns."""

    step: str
    inputs: tuple[str, ...]
    megabytes: float


@dataclass(frozen=True)
class Wait(Call[Latents]):
    stage: str  # type: ignore[misc]
    seconds: float
    megabytes: float
    inputs: tuple[Input[Latents], ...]

    def work(self, grid: LatentGrid) -> Work:
        return Work(network_calls=0, tokens=0, output_bytes=round(self.megabytes * 1e6))


class Waiting:
    """A stage that sleeps, and keeps its tensors for later calls."""

    def __init__(self, family: object, *, device: torch.device) -> None:
        self._made: dict[float, Tensor] = {}

    def run(self, call: Wait, progress: Progress) -> Latents:
        time.sleep(call.seconds)
        if call.megabytes not in self._made:
            self._made[call.megabytes] = torch.randn(1, 1, 1, 1, max(int(call.megabytes * 250_000), 1))
        return Latents(self._made[call.megabytes])


class WaitingReplica(StageReplica):
    """The replica that serves real stages, with one that sleeps."""

    def __init__(self, stage: str) -> None:
        stages: Any = ARCHITECTURES["aiprod"].stages
        stages[stage] = StageCode(Waiting)
        super().__init__(FamilyArgs(name="miniature"), stage)


class Listener:
    """Takes the place of the dispatcher, and accepts all reports."""

    async def report(self, *reports: Report) -> Wanted:
        return Wanted.RESULT


class All:
    def __init__(self, **deployments: DeploymentHandle) -> None:
        pass


@dataclass
class Jobs:
    """Makes orders that belong to jobs, so that steps are cached and reported."""

    artifacts: str
    fingerprint: str
    _numbers: "count[int]" = field(default_factory=count)

    def next(self) -> Callable[[Step], Order]:
        number = next(self._numbers)
        claim = Claim(f"video_{number}", 1, "benchmark")

        def order(step: Step) -> Order:
            return Order(step.name, step.call, ForJob(claim, self.artifacts, self.fingerprint, f"{step.name}-{number}", "tenant"))

        return order


def deploy(legs: Sequence[Leg]) -> dict[str, DeploymentHandle]:
    """Deploy a replica for each leg on the running cluster. Returns their handles for `run_plan`."""
    stages = {leg.step: serve.deployment(name=leg.step, ray_actor_options=IDLE)(WaitingReplica).bind(leg.step) for leg in legs}
    _start(APPLICATION, stages)
    return {leg.step: serve.get_deployment_handle(leg.step, app_name=APPLICATION) for leg in legs}


def listen(handles: dict[str, DeploymentHandle], *, artifacts: str) -> Jobs:
    """Deploy the listener. Returns the jobs for these stages."""
    _start(API, {DISPATCHER: serve.deployment(name=DISPATCHER, ray_actor_options=IDLE)(Listener).bind()})
    stage: Any = next(iter(handles.values()))
    return Jobs(artifacts, stage.fingerprint.remote().result())


def _start(application: str, deployments: dict[str, Any]) -> None:
    serve.run(serve.deployment(ray_actor_options=IDLE)(All).bind(**deployments), name=application, route_prefix=None)


def make_plan(legs: Sequence[Leg], *, seconds: float) -> Plan:
    steps = PlanBuilder(family="none", pipeline=APPLICATION, grid=LatentGrid(time=4, space=16, channels=64))
    refs: dict[str, Ref[Latents]] = {}
    for leg in legs:
        refs[leg.step] = steps.add(leg.step, Wait(leg.step, seconds, leg.megabytes, tuple(refs[name] for name in leg.inputs)))
    return steps.build()
