"""Two stages that only pass a tensor on, to measure a hop by its size."""

from dataclasses import dataclass
from typing import Any, ClassVar, cast

import torch
from ray import serve
from ray.serve.handle import DeploymentHandle
from torch import Tensor

from aiprod_components.plan import Call, Input, Plan, PlanBuilder, Work
from aiprod_components.values import LatentGrid
from deployments.messages.envelope import Envelope
from deployments.messages.orders import Order

APPLICATION = "big_tensors"


@dataclass(frozen=True)
class Big:
    tensor: Tensor


@dataclass(frozen=True)
class Sum:
    sum: float


@dataclass(frozen=True)
class Make(Call[Big]):
    stage: ClassVar[str] = "maker"
    megabytes: int

    def work(self, grid: LatentGrid) -> Work:
        return Work(network_calls=0, tokens=0, output_bytes=self.megabytes * 1_000_000)


@dataclass(frozen=True)
class Add(Call[Sum]):
    stage: ClassVar[str] = "adder"
    big: Input[Big]

    def work(self, grid: LatentGrid) -> Work:
        return Work(network_calls=0, tokens=0, output_bytes=0)


class Maker:
    """Keeps its tensor, so that later calls measure the transfer alone."""

    def __init__(self) -> None:
        self._made: dict[int, Tensor] = {}

    async def run(self, order: Order, /) -> Envelope:
        call = cast(Make, order.call)
        if call.megabytes not in self._made:
            self._made = {call.megabytes: torch.ones(call.megabytes * 500_000, dtype=torch.bfloat16)}
        return Envelope.of(Big(self._made[call.megabytes]), receipts=())


class Adder:
    def __init__(self, maker: DeploymentHandle) -> None:
        """Serve deploys what the root is bound to."""

    async def run(self, order: Order, /, **inputs: Envelope) -> Envelope:
        (envelope,) = inputs.values()
        return Envelope.of(Sum(envelope.open().tensor.sum(dtype=torch.float64).item()), receipts=())


def deploy() -> dict[str, DeploymentHandle]:
    """Deploy both stages on the running cluster. Returns their handles for `run_plan`."""
    options: dict[str, Any] = {"ray_actor_options": {"num_cpus": 0}}
    maker = serve.deployment(name="maker", **options)(Maker).bind()
    serve.run(serve.deployment(name="adder", **options)(Adder).bind(maker), name=APPLICATION, route_prefix=None)
    return {stage: serve.get_deployment_handle(stage, app_name=APPLICATION) for stage in ("maker", "adder")}


def make_plan(megabytes: int) -> Plan:
    steps = PlanBuilder(family="none", pipeline=APPLICATION, grid=LatentGrid(time=4, space=16, channels=64))
    steps.add("sum", Add(steps.add("big", Make(megabytes))))
    return steps.build()
