"""Run the checks of `aiprod doctor --gpu --model`, which measure a model with its real weights and at full size.

The model's stages share one GPU, as they do when a server runs them in one process. They stay loaded from one check to the next.
The "cold" video is the first one after loading, and the "warm" video a later one.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict, replace
from functools import cached_property, partial
from time import perf_counter
from typing import Any

import torch
from torch import Tensor

from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds, cut_after
from aiprod.cli.gpu_check.context import CannotRunError, CheckContext
from aiprod.cli.gpu_check.gpu_speeds import load_measured_speeds
from aiprod.cli.gpu_check.kernel_times import KernelTime, timing_kernels
from aiprod.cli.gpu_check.measurements import Findings, MeasuringCheck, rounded
from aiprod.cli.gpu_check.named_model import NamedModel
from aiprod.cli.gpu_check.results import MODEL_PREFIX
from aiprod.cli.gpu_check.step_costs import StepCost, compute_costs, describe_cost, measuring_step
from aiprod.local.device_stages import DeviceStages
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import ConfigError, DeviceMemoryError
from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress
from aiprod_components.plan import Plan, Step, fill
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.stages.vae_memory import budget_of_replica, total_memory

OTHER_PROMPT = "a big red ball bounces on a navy background"  # for the warm video; a new prompt, so that no cached result is reused
LONGER_PROMPT = f"{OTHER_PROMPT}, while the camera slowly moves closer and the light fades"  # to time a new prompt length
LISTED_KERNELS = 16  # kernels per step in the JSON report
SHOWN_KERNELS = 3  # kernels per step in the printed summary
SHOWN_NAME_LENGTH = 90  # characters printed of a kernel's name
# One check compares the model's frames with those that it makes without optimized kernels (the option `reference`).
MIN_PSNR_DB = 20.0  # a lower PSNR indicates a faulty kernel
# The min standard deviation of the pixels (0 to 255) for that comparison. Flatter frames would match even with a faulty kernel.
MIN_PIXEL_DEVIATION = 10.0


class ModelChecks:
    """Runs the checks of one model on one GPU. The method `table` returns the checks, by name."""

    def __init__(self, model: NamedModel) -> None:
        self._model = model
        self._stages: DeviceStages | None = None
        self._needs: Mapping[str, StageNeeds] | None = None  # each step's estimated memory and work, computed on first use

    @cached_property
    def _family(self) -> Family:
        return self._model.family()

    def table(self) -> dict[str, MeasuringCheck]:
        return {
            f"{MODEL_PREFIX}cold video": MeasuringCheck(self._check_cold),
            f"{MODEL_PREFIX}warm video": MeasuringCheck(self._check_warm),
            f"{MODEL_PREFIX}new prompt length": MeasuringCheck(self._check_new_length),
            f"{MODEL_PREFIX}kernel times": MeasuringCheck(self._check_kernel_times),
            f"{MODEL_PREFIX}frames": MeasuringCheck(self._check_frames),
        }

    def _check_cold(self, context: CheckContext) -> Findings:
        plan = self._model.plan(self._family)
        began = perf_counter()
        stages = self._load(plan, context)
        loading = round(perf_counter() - began, 1)
        video = self._measure_video(plan, stages, context)
        return Findings(f"loaded in {loading:.0f} s, then {video.summary}", {"load_seconds": loading, **video.figures})

    def _check_warm(self, context: CheckContext) -> Findings:
        plan = self._model.plan(self._family, prompt=OTHER_PROMPT)
        return self._measure_video(plan, self._warm(context), context)

    def _check_new_length(self, context: CheckContext) -> Findings:
        """Measure the one-time cost of a new prompt length, such as cuDNN building an attention plan."""
        stages = self._warm(context)
        plan = self._model.short_plan(self._family, prompt=LONGER_PROMPT)
        runs = [_watch_steps(plan, stages, partial(measuring_step, context.device)) for _ in range(2)]
        first, second = (round(sum(cost.seconds for cost in costs.values()), 3) for costs in runs)
        return Findings(f"{first:.2f} s the first time, {second:.2f} s the second", {"first_seconds": first, "second_seconds": second})

    def _check_kernel_times(self, context: CheckContext) -> Findings:
        if context.device.type not in ("cuda", "cpu"):
            raise CannotRunError(f"torch's profiler does not time kernels on {context.device.type}")
        stages = self._warm(context)
        plan = self._model.short_plan(self._family)
        costs = _watch_steps(plan, stages, partial(measuring_step, context.device))  # by itself, since the profiler slows the host
        kernels = _watch_steps(plan, stages, partial(timing_kernels, context.device))
        if not any(kernels.values()):
            raise CannotRunError("the profiler has seen no kernel; it needs CUPTI, and no other profiler may be running")
        figures = {
            name: {
                "seconds": costs[name].seconds,
                "kernel_seconds": rounded(sum(each.seconds for each in times)),
                "kernels": [asdict(each) for each in times[:LISTED_KERNELS]],
            }
            for name, times in kernels.items()
        }
        lines = [line for name, times in kernels.items() for line in _describe_kernels(name, costs[name], times)]
        return Findings("\n".join(["the longest kernels of each step", *lines]), {"steps": figures})

    def _check_frames(self, context: CheckContext) -> Findings:
        if getattr(self._family.options, "reference", True):
            raise CannotRunError("the model computes as with reference: true already; leave that arg out")
        plan = self._decoding_plan(self._family)
        if not plan.steps or not isinstance(plan.steps[-1].call, DecodeVideo):
            raise CannotRunError("this request decodes no frames")
        stages = self._load(plan, context)
        self._stages = None  # the reference needs their memory
        own = _make_frames(self._family, plan, stages)
        reference = self._model.family(reference=True)
        try:
            plain = _make_frames(reference, self._decoding_plan(reference), DeviceStages(reference, device=context.device))
        except (DeviceMemoryError, RuntimeError) as error:
            if not (isinstance(error, DeviceMemoryError) or is_out_of_memory(error)):
                raise
            raise CannotRunError("reference: true does not fit on this GPU; ask for a smaller video with --request") from error
        return compare_frames(own, plain)

    def _decoding_plan(self, family: Family) -> Plan:
        """Return the short plan without the plugins' stages that follow the VAE decoder."""
        return cut_after(self._model.short_plan(family), {DecodeVideo.stage})

    def _load(self, plan: Plan, context: CheckContext) -> DeviceStages:
        stages = self._stages or DeviceStages(self._family, device=context.device)
        stages.load(step.call.stage for step in plan.steps)
        self._stages = stages
        return stages

    def _warm(self, context: CheckContext) -> DeviceStages:
        """Return stages that have made a video of this size, also in a process that has not run the check before."""
        is_cold = self._stages is None
        plan = self._model.short_plan(self._family)
        stages = self._load(plan, context)
        if is_cold:
            _watch_steps(plan, stages, nullcontext)
        return stages

    def _measure_video(self, plan: Plan, stages: DeviceStages, context: CheckContext) -> Findings:
        costs = _watch_steps(plan, stages, partial(measuring_step, context.device))
        if self._needs is None:
            self._needs = _rehearse(self._family, plan, context.device)
        computed = compute_costs(self._needs, context.device, load_measured_speeds(context))
        seconds = round(sum(cost.seconds for cost in costs.values()), 3)
        refusals = sum(cost.out_of_memory or 0 for cost in costs.values())
        steps = {name: asdict(cost) | {"computed": asdict(computed[name]) if computed else None} for name, cost in costs.items()}
        lines = [f"{name}: {describe_cost(cost, computed.get(name))}" for name, cost in costs.items()]
        figures = {"model": self._family.title, "pipeline": plan.pipeline, "seconds": seconds, "out_of_memory": refusals, "steps": steps}
        return Findings("\n".join([f"{seconds:.1f} s; the allocator ran out of memory {refusals} times", *lines]), figures)


def _watch_steps[T](plan: Plan, stages: DeviceStages, watch: Callable[[], AbstractContextManager[T]]) -> dict[str, T]:
    """Run each step inside of a new context manager, and return what these have yielded."""
    results: dict[str, Any] = {}
    watched: dict[str, T] = {}
    for step in plan.steps:
        with watch() as watched[step.name]:
            results[step.name] = _run(step, results, stages)
    return watched


def _run(step: Step, results: Mapping[str, Any], stages: DeviceStages) -> Any:
    return stages.run(step.call.stage, fill(step.call, results), NoProgress())


def _with_memory_budget(family: Family, device: torch.device) -> Family:
    """Return the family with the VAE's memory budget in a shared process, so that it uses the same tiles as there."""
    process = [(family, stage) for stage in stages_of(family)]
    return replace(family, vae_budget=budget_of_replica(family, "vae_decoder", process=process, memory=total_memory(device)))


def _rehearse(family: Family, plan: Plan, device: torch.device) -> Mapping[str, StageNeeds]:
    try:
        return Rehearsal(_with_memory_budget(family, device), plan).steps
    except ConfigError:  # its measured costs are reported alone
        return {}


def _describe_kernels(step: str, cost: StepCost, times: Sequence[KernelTime]) -> Iterator[str]:
    busy = sum(each.seconds for each in times)
    yield f"{step}: kernels and copies take {busy:.2f} of its {cost.seconds:.2f} s"
    for each in times[:SHOWN_KERNELS] if busy else ():
        yield f"  {each.seconds / busy:4.0%} {each.name[:SHOWN_NAME_LENGTH]}"


def _make_frames(family: Family, plan: Plan, stages: DeviceStages) -> Tensor:
    """Return the frames before they are encoded, which would hide small differences. The stages are unloaded."""
    *before, last = plan.steps
    results: dict[str, Any] = {}
    for step in before:
        results[step.name] = _run(step, results, stages)
    stages.unload()
    decoder = make_stage(last.call.stage, _with_memory_budget(family, stages.device), device=stages.device)
    with torch.inference_mode():
        return torch.cat(list(decoder.frames(fill(last.call, results), NoProgress())), dim=1)[0]


def compare_frames(own: Tensor, plain: Tensor) -> Findings:
    """Judge frames of bytes by their PSNR. Raises CannotRunError where that says nothing."""
    squared = sum(float((a.float() - b).square().mean()) for a, b in zip(own, plain, strict=True)) / len(plain)
    deviation = sum(float(frame.float().std()) for frame in plain) / len(plain)
    psnr = 10 * math.log10(255**2 / squared) if squared else math.inf
    figures = {"psnr": round(psnr, 1) if squared else None, "deviation": round(deviation, 1)}
    summary = f"PSNR {psnr:.1f} dB against reference: true" if squared else "equal to those of reference: true"
    if psnr < MIN_PSNR_DB:
        return Findings(summary, figures, error=f"{summary}, less than {MIN_PSNR_DB:g}; serve the model with that arg")
    if deviation < MIN_PIXEL_DEVIATION:
        raise CannotRunError(f"{summary}, but the frames are too flat to tell: they vary by {deviation:.0f} of 255")
    return Findings(summary, figures)
