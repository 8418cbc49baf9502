"""Compare the memory of a rehearsal with what PyTorch's allocator gives out on a CPU."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch.profiler import ProfilerActivity, profile

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.calls import DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.kernels import attention, convolution
from aiprod_components.local import NoProgress
from aiprod_components.models.aiprod_v2 import backbone
from aiprod_components.plan import Plan, fill
from aiprod_components.stages import make_stage


def compare(family: Family, plan: Plan) -> Iterator[dict[str, Any]]:
    """Yield for each step the most bytes that were rehearsed and taken, weights included."""
    with as_on_a_cpu():
        rehearsed = Rehearsal(family, plan).steps
    results: dict[str, Any] = {}
    for step in plan.steps:
        stage, call = make_stage(step.call.stage, family, device=torch.device("cpu")), fill(step.call, results)
        needs = rehearsed[step.name]
        results[step.name], taken = max_taken(lambda: run_call(stage, call))  # noqa: B023
        yield {"stage": step.call.stage, "rehearsed": needs.peak_bytes, "taken": needs.weight_bytes + taken}


@contextmanager
def as_on_a_cpu() -> Iterator[None]:
    """Let a rehearsal take the ways that the product chooses on a CPU."""
    attention.BACKENDS["meta"] = attention.BACKENDS["cpu"]
    choices = [devices for devices in (backbone.SYNCHRONOUS_DEVICE_TYPES, convolution.ONEDNN_DEVICE_TYPES) if "cpu" in devices]
    for devices in choices:
        devices.append("meta")
    attention.backend_for.cache_clear()
    try:
        yield
    finally:
        for devices in choices:
            devices.remove("meta")
        del attention.BACKENDS["meta"]
        attention.backend_for.cache_clear()


def max_taken(work: Callable[[], Any]) -> tuple[Any, int]:
    """Return a result, and the most bytes that PyTorch's allocator had given out on the way."""
    with profile(activities=[ProfilerActivity.CPU], profile_memory=True) as profiled:
        made = work()
    results: Any = profiled.profiler
    events = [event for event in results.kineto_results.events() if event.name() == "[memory]"]
    taken = maximum = 0
    for event in sorted(events, key=lambda event: event.start_ns()):
        taken += event.nbytes()
        maximum = max(maximum, taken)
    return made, maximum


def run_call(stage: Any, call: Any) -> Any:
    if isinstance(call, DecodeVideo):
        for _ in stage.frames(call, NoProgress()):
            pass
        return None
    return stage.run(call, NoProgress())
