"""Estimate the times of stages that nobody has measured, from a run without weights (a rehearsal) and the GPU's data sheet."""

from collections import defaultdict
from collections.abc import Mapping

from aiprod.capacity.gpus import GPUKind, find_gpu
from aiprod.capacity.layouts.variants import streamed_bytes
from aiprod.capacity.pools import Pools
from aiprod.capacity.simulation.graph import plans_of
from aiprod.capacity.timing.measured_gpu import is_report
from aiprod.capacity.timing.times import StageTime, Times
from aiprod.capacity.traffic import Traffic
from aiprod_components.errors import AiprodError
from aiprod_components.families.base import Family
from aiprod_components.stage_table import MAX_HOST_CALLS
from deployments.jobs.work import task_graph_of

FamilyAndStage = tuple[str, str]
HOST_CORES = 8  # CPU cores assumed per GPU, on which calls encode their frames into video files


def with_estimated_times(times: Times, traffic: Traffic, families: Mapping[str, Family], pools: Pools) -> Times:
    """Return `times`, completed with estimates for the stages that have no measured time.

    `traffic` describes the expected requests. Only the stages that they need are estimated, and a stage that cannot be
    estimated stays missing. Raises InvalidRequestError if the server would refuse one of these requests.
    """
    # For each stage, a table from the size of a call to its seconds: one for the GPU, and one for the CPU.
    # A call's size is its estimated cost, in "units" of work (see `times.py`).
    gpu_times = defaultdict[FamilyAndStage, dict[float, float]](dict)
    host_times = defaultdict[FamilyAndStage, dict[float, float]](dict)
    for plan in plans_of(traffic, families):
        # Skip steps without work. In a model with two transformers, one of them may get no sampler step.
        tasks = {task.step: task for task in task_graph_of(plan).tasks if task.units}
        # Find the steps that need an estimate. `_gpu_for` returns None if a step's time is measured, or its GPU is unknown.
        gpus = {task.step: _gpu_for(task.family, task.stage, times, pools) for task in tasks.values()}
        missing = {step: gpu for step, gpu in gpus.items() if gpu is not None}
        if not missing:
            continue
        from aiprod.capacity.rehearsal.runner import Rehearsal  # torch takes seconds to import

        forward_passes = {step.name: plan.work_of(step).network_calls for step in plan.steps}
        try:
            rehearsals = [Rehearsal(families[name], plan, skips_other_families=True) for name in (plan.family, *plan.other_families)]
        except AiprodError:
            continue  # this family cannot be rehearsed
        steps = {name: needs for each in rehearsals for name, needs in each.steps.items()}
        for name, gpu in missing.items():
            task = tasks[name]
            # Offloaded weights are copied to the GPU in every forward pass. The slower of computing and copying sets the time.
            streamed = streamed_bytes(families[task.family], task.stage, weights=steps[name].weight_bytes, passes=forward_passes[name])
            seconds = max(steps[name].seconds(gpu), gpu.copy_seconds(streamed))
            # The simulation divides times by the pool's `speed`. This estimate is already for the pool's GPU, so cancel that out.
            gpu_times[task.family, task.stage][task.units] = seconds * pools.of(task.stage).speed
            if cpu_seconds := steps[name].host_cpu_seconds:
                # MAX_HOST_CALLS calls encode at once, and share HOST_CORES cores.
                host_times[task.family, task.stage][task.units] = cpu_seconds * MAX_HOST_CALLS / HOST_CORES
    if not gpu_times:
        return times
    stages = {family: dict(own) for family, own in times.stages.items()}
    for (model, stage), points in gpu_times.items():
        host_points = host_times[model, stage]
        host = StageTime(points=tuple(sorted(host_points.items()))) if host_points else None
        stages.setdefault(model, {})[stage] = StageTime(points=tuple(sorted(points.items())), host=host)
    names = ", ".join(".".join(key) for key in gpu_times)
    return times.model_copy(update={"stages": stages, "source": f"{times.source}; computed for {names}"})


def _gpu_for(family: str, stage: str, times: Times, pools: Pools) -> GPUKind | None:
    """Return the GPU that a stage without a measured time runs on (None: it has a time, or the GPU is not known)."""
    if stage in times.stages.get(family, {}):
        return None
    pool = next((pool for pool in pools.pools if stage in pool.stages), None)
    if pool is None or pool.accelerator is None:
        return None
    try:
        gpu = find_gpu(pool.accelerator)
    except AiprodError:
        if is_report(pool.accelerator):
            raise
        return None
    return gpu if gpu.tflops else None
