"""Define the checks of `aiprod doctor --gpu` (`CHECKS`), and the `Checker` that runs them in a child process.

Most checks compute a result twice, with an optimization and with a plain reference, and compare the two.
A model is checked the way a server runs it: its stages are built with a config's options, and run the steps of a request.
The command prints a report with the result of each check and a description of the machine.
"""

import gc
import math
import os
import platform
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from time import perf_counter
from typing import Any, Protocol

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from aiprod.cli.diagnosis.doctor import PACKAGES, version_of
from aiprod.cli.gpu_check.context import CannotRunError, CheckContext
from aiprod.cli.gpu_check.full_gpu import FULL_GPU_CHECKS
from aiprod.cli.gpu_check.gpu_speeds import check_speeds
from aiprod.cli.gpu_check.large_kernels import NO_FLOAT8_REASON, large_kernel_checks, require_triton
from aiprod.cli.gpu_check.measurements import Findings, MeasuringCheck
from aiprod.cli.gpu_check.model_checks import ModelChecks
from aiprod.cli.gpu_check.named_model import NamedModel
from aiprod.cli.gpu_check.processes import Child
from aiprod.cli.gpu_check.results import FAILED, GPU, PASSED, SKIPPED, SPEEDS_CHECK, Machine, Result
from aiprod.cli.gpu_check.small_models import small_model
from aiprod.cli.gpu_check.vae_checks import VAE_OPTIMIZATIONS, VAEOptimization
from aiprod_components.architectures import ARCHITECTURES, make_family
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import ALLOCATOR_VARIABLES, CPU, DEVICE_VARIABLE, nvidia_driver, usable_gpu
from aiprod_components.errors import ConfigError, UnsupportedOptionError
from aiprod_components.extras import install_command
from aiprod_components.families.base import Family
from aiprod_components.families.options import AUTO, FLOAT8, FLOAT8_PRODUCTS, GROUP_OFFLOAD
from aiprod_components.kernels import fused
from aiprod_components.kernels.attention import attention
from aiprod_components.kernels.attention_backends import ATTENTIONS
from aiprod_components.kernels.float8 import Float8Linear, supports_fp8_matmul
from aiprod_components.kernels.graphs import all_graphs
from aiprod_components.local import NoProgress
from aiprod_components.lora.hooks import LayerHooks
from aiprod_components.lora.weight_changes import LowRank
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan, fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.base import SharedStage
from aiprod_components.stages.distributed.rank_group import Factory, Ranks, RankSetup, RankWorker
from aiprod_components.tensors import Latents, PromptEmbeds, TensorTree, Waveform
from deployments.replica.gpu.device import set_up_torch
from deployments.version import find_version

# The packages whose versions the report lists, in addition to those of `aiprod doctor`.
KERNEL_PACKAGES = ("diffusers", "triton", "flash-attn", "flash-attn-3", "flash-attn-4", "sageattention")
VISIBLE_DEVICES = "CUDA_VISIBLE_DEVICES"
REPORTED_VARIABLES = (VISIBLE_DEVICES, DEVICE_VARIABLE, *ALLOCATOR_VARIABLES)  # the only environment variables that the report includes
COMPILABLE_DEVICES = ("cpu", "cuda", "mps", "xpu")  # the device types that torch.compile supports
LOUDNESS_WINDOW_SAMPLES = 2048  # averaged before two waveforms are compared
# The largest relative error that passes, for each precision.
# After a few layers, the error from rounding is about a third of the tolerance. A wrong kernel has an error of about 1.
FLOAT32_TOLERANCE = 0.02  # GPUs compute float32 in TF32, with 10 bits of mantissa, and frames are rounded to 8 bits
BFLOAT16_TOLERANCE = 0.1  # 7 bits of mantissa
EIGHT_BIT_TOLERANCE = 0.4  # for 8-bit formats: FP8 has 3 bits of mantissa, and SageAttention quantizes to 8 bits in total

Options = Mapping[str, Any]
Results = Iterator[tuple[str, Tensor]]  # the tensors to compare, each with a name
Computation = Callable[[], Results]  # runs one side of a comparison, and yields its named results


class Check(Protocol):
    """Compares an optimized computation with a plain one. `reference` names the plain computation in the report."""

    @property
    def tolerance(self) -> float: ...

    @property
    def reference(self) -> str: ...

    def prepare(self, context: CheckContext) -> tuple[Computation, Computation]:
        """Return the optimized computation and the plain one. Raises CannotRunError."""
        ...


@dataclass(frozen=True)
class Kernel:
    """Checks a single operation. `implementations` returns two functions: the optimized implementation and the plain one."""

    implementations: Callable[[CheckContext], tuple[Callable[[], Tensor], Callable[[], Tensor]]]
    tolerance: float = FLOAT32_TOLERANCE  # one rounding to bfloat16 stays within this tolerance too
    reference: str = "plain PyTorch"

    def prepare(self, context: CheckContext) -> tuple[Computation, Computation]:
        optimized, plain = self.implementations(context)
        return lambda: iter([("result", optimized())]), lambda: iter([("result", plain())])


def _fused(kernel: fused.Kernel[..., Any], context: CheckContext) -> tuple[Callable[[], Tensor], Callable[[], Tensor]]:
    """Return a fused kernel's Triton and PyTorch implementations, each bound to test inputs."""
    require_triton(kernel, context)
    if error := kernel.find_error(context.device, torch.bfloat16):  # tests all variants and results of the kernel
        raise ConfigError(f"replicas fall back to plain PyTorch: {error}")

    def last_result(form: Callable[..., Any], given: tuple[Any, ...]) -> Tensor:
        made = form(*given)
        return made if isinstance(made, Tensor) else made[-1]

    trial = partial(kernel.trial, context.device, torch.bfloat16, tokens=4096)  # called once per form, which may overwrite its inputs
    return partial(last_result, kernel.triton, trial()), partial(last_result, kernel.plain, trial())


def _product(context: CheckContext) -> tuple[Callable[[], Tensor], Callable[[], Tensor]]:
    if not supports_fp8_matmul(context.device):
        raise CannotRunError(NO_FLOAT8_REASON)
    layer = nn.Linear(4096, 4 * 4096).to(context.device, torch.bfloat16)
    tokens = context.random(4096, 4096)
    return partial(Float8Linear(layer), tokens), partial(layer, tokens)


def _lora(context: CheckContext, *, is_merged: bool) -> tuple[Callable[[], Tensor], Callable[[], Tensor]]:
    width = 4096 if context.at_full_size else 64
    tokens = context.random(4 * width if is_merged else width // 2, width)
    change = LowRank(context.random(64, width) / math.sqrt(width), context.random(width, 64) / 8, 1.0)

    def with_lora(*, saves_bandwidth: bool) -> Callable[[], Tensor]:
        torch.manual_seed(0)
        layer = nn.Linear(width, width).to(context.device, torch.bfloat16)
        LayerHooks(layer, saves_bandwidth=saves_bandwidth).active.append((change, (0.8,)))
        return partial(layer, tokens)

    return with_lora(saves_bandwidth=True), with_lora(saves_bandwidth=False)


def _vae(optimization: VAEOptimization, context: CheckContext) -> tuple[Callable[[], Tensor], Callable[[], Tensor]]:
    _need_diffusers()
    return optimization.forms(context.device, context.folder, at_full_size=context.at_full_size)


def _need_diffusers() -> None:
    if find_spec("diffusers") is None:
        raise CannotRunError(f"this needs diffusers; install it with: {install_command('diffusers')}")


def _attention(context: CheckContext, *, is_masked: bool) -> tuple[Callable[[], Tensor], Callable[[], Tensor]]:
    tokens = 4096 if context.at_full_size else 64
    q, k, v = context.random(3, 1, tokens, 8, 128)
    visible = tokens - tokens // 3 * is_masked
    mask = (torch.arange(tokens) < visible)[None].to(context.device) if is_masked else None

    def plain() -> Tensor:
        queries, keys, values = (part.float().transpose(1, 2) for part in (q, k[:, :visible], v[:, :visible]))
        return (F.softmax(queries @ keys.mT / math.sqrt(q.shape[-1]), dim=-1) @ values).transpose(1, 2)

    return partial(attention, q, k, v, mask=mask), plain


@dataclass(frozen=True)
class Model:
    """Describes a family to check, and its videos as (frames, height, width)."""

    architecture: str
    plain_options: Options
    request_fields: Options
    small_video: tuple[int, int, int]  # for devices without CUDA
    large_video: tuple[int, int, int]  # keeps a GPU busy
    tiled_video: tuple[int, int, int] = (1, 1, 1)  # needs several VAE tiles


PLAIN = {"precision": "float32", "attention": "native"}
PROMPT = "a big red ball bounces on a navy background"
GUIDED = {"num_inference_steps": 2, "guidance_scale": 2.0, "negative_prompt": "blurred"}
ONE_STAGE = GUIDED | {"pipeline": "ti2vid_one_stage", "skip_guidance": {"scale": 0.0}}
MODELS = {
    "miniature": Model("aiprod", PLAIN, {"pipeline": "distilled"}, small_video=(9, 64, 64), large_video=(33, 128, 128)),
    "wan": Model("diffusers", PLAIN, GUIDED, small_video=(5, 64, 64), large_video=(17, 512, 512), tiled_video=(5, 64, 320)),
    "ltx2": Model(
        "ltx2", PLAIN | {"variant": "dev"}, ONE_STAGE, small_video=(9, 64, 128), large_video=(33, 1024, 1024), tiled_video=(9, 64, 1024)
    ),
}


@dataclass(frozen=True)
class RequestCheck:
    """Compares a request to a model with `tested_options` against one without them. Both sides get `common_options`."""

    model: str
    tolerance: float
    tested_options: Options = field(default_factory=dict[str, Any])
    common_options: Options = field(default_factory=dict[str, Any])
    reference_on_cpu: bool = False
    sharded_stage: str | None = None  # the stage that is split across ranks, at most `max_ranks`
    max_ranks: int = 8
    fields: Options = field(default_factory=dict[str, Any])  # request fields, in addition to the model's
    folder: str | None = None  # the name of another small model of the same family

    @property
    def reference(self) -> str:
        precision = self.common_options.get("precision", "float32")
        plain = "reference: true in" if self.common_options.get("reference") else "plain"
        if self.reference_on_cpu:
            return "the CPU"
        return "one GPU" if self.sharded_stage else f"{plain} {precision}"

    def prepare(self, context: CheckContext) -> tuple[Computation, Computation]:
        model = MODELS[self.model]
        heads = 8 if context.at_full_size else 2
        if self.sharded_stage and context.num_gpus < 2:
            raise CannotRunError("this needs two GPUs")
        if self.tested_options.get("compile") and context.device.type not in COMPILABLE_DEVICES:
            raise CannotRunError(
                f"PyTorch does not compile for {context.device.type}; with {DEVICE_VARIABLE}=cpu this is checked on the CPU"
            )
        if self.model != "miniature":
            _need_diffusers()
        weights = {} if self.model == "miniature" else {"weights": str(small_model(self.folder or self.model, context.folder, heads=heads))}
        plain, own = (
            make_family(self.model, **weights, **{**model.plain_options, **self.common_options, **more})
            for more in ({}, self.tested_options)
        )
        if "tiling" in self.common_options:
            video = model.tiled_video
        elif context.at_full_size and not self.reference_on_cpu:
            video = model.large_video
        else:
            video = model.small_video
        fields = {"prompt": PROMPT, "seed": 0, **model.request_fields, **self.fields}
        plan = parse_request(fields | dict(zip(("num_frames", "height", "width"), video, strict=True)), family=own).plan(own)
        count = 2 ** int(math.log2(min(context.num_gpus, heads, self.max_ranks)))
        try:
            work = _load(own, plan, context, ranks={} if self.sharded_stage is None else {self.sharded_stage: Ranks(count, _start_rank)})
        except UnsupportedOptionError as error:  # any other error at the start fails the check
            raise CannotRunError(error.message) from error
        if self.tested_options.get("cuda_graphs"):
            work = partial(_replaying, work)
        return work, _load(plain, plan, replace(context, device=CPU) if self.reference_on_cpu else context, ranks={})


def _load(family: Family, plan: Plan, context: CheckContext, *, ranks: Mapping[str, Ranks]) -> Computation:
    stages: dict[str, Any] = {}
    for name in dict.fromkeys(step.call.stage for step in plan.steps):
        stages[name] = stage = make_stage(name, family, device=context.device, ranks=ranks.get(name))
        if isinstance(stage, SharedStage):
            context.cleanup.callback(stage.close)

    def work() -> Results:
        results: dict[str, Any] = {}
        for step in plan.steps:
            stage = stages[step.call.stage]
            call = fill(step.call, results)
            if isinstance(call, DecodeVideo):  # skip encoding the file, which does not use the GPU
                yield step.name, torch.cat(list(stage.frames(call, NoProgress())), dim=1) - 127.5
            else:
                results[step.name] = stage.run(call, NoProgress())
                yield step.name, _numbers(results[step.name])

    return work


def _replaying(work: Computation) -> Results:
    """Do some work, and raise ConfigError unless it has replayed CUDA graphs, and no block has fallen back."""
    before = sum(graphs.replays for graphs in all_graphs())
    yield from work()
    if errors := [f"{block}: {error}" for graphs in all_graphs() for block, error in graphs.errors.items()]:
        raise ConfigError(f"replicas fall back to eager calls of {errors[0]}")
    if sum(graphs.replays for graphs in all_graphs()) == before:
        raise ConfigError("no CUDA graph was replayed")


def _numbers(result: Any) -> Tensor:
    match result:
        case PromptEmbeds():
            return result.embeds
        case Latents():
            return result.video
        case Waveform():  # compare loudness over time, since a vocoder's phases change with rounding
            return F.avg_pool1d(result.samples.abs(), LOUDNESS_WINDOW_SAMPLES)
        case TensorTree():
            return _numbers(result.open(CPU))
        case Tensor():
            return result
        case _:
            return _numbers(result[0])


def _start_rank(factory: Factory, setup: RankSetup) -> Child:
    """Start a rank that sees only its own GPU, as a Ray actor does. CUDA may read the variable at the rank's first import."""
    before = os.environ.get(VISIBLE_DEVICES)
    gpus = before.split(",") if before else [str(gpu) for gpu in range(setup.count)]
    os.environ[VISIBLE_DEVICES] = gpus[setup.rank % len(gpus)]
    try:
        return Child(f"{__name__}:follow", factory, setup)
    finally:
        del os.environ[VISIBLE_DEVICES]
        os.environ.update({} if before is None else {VISIBLE_DEVICES: before})


def follow(factory: Factory, setup: RankSetup) -> RankWorker:
    return RankWorker(factory, setup, device=usable_gpu())


# The optimizations of each model, each with the request or the small model that triggers it in addition to the fused blocks.
OPTIMIZATIONS: Mapping[str, Mapping[str, Options]] = {
    "miniature": {"fused blocks": {}},
    "wan": {
        "fused blocks": {"fields": {"guidance_scale": 1.0, "negative_prompt": ""}},
        "shared first attention": {},
        "equal timesteps": {"folder": "wan-5b"},
    },
    "ltx2": {
        "fused blocks without a mask": {},
        "shared blocks": {"fields": {"skip_guidance": {"scale": 1.0, "blocks": (1,)}}},
    },
}


def _checks_of(name: str) -> Iterator[tuple[str, Check]]:
    """Yield a check for each value of each option that changes how a model is computed."""
    architecture = ARCHITECTURES[MODELS[name].architecture]
    served = partial(RequestCheck, name)
    choices: Mapping[str, tuple[str, ...]] = getattr(architecture.options, "choices", {})
    half = {"precision": "bfloat16"}
    yield "precision float32", served(FLOAT32_TOLERANCE, reference_on_cpu=True)
    for precision in choices.get("precision", half.values()):
        if precision != "float32":
            yield (
                f"precision {precision}",
                served(EIGHT_BIT_TOLERANCE if precision in (FLOAT8, FLOAT8_PRODUCTS) else BFLOAT16_TOLERANCE, {"precision": precision}),
            )
    for optimization, extra in OPTIMIZATIONS[name].items():
        yield f"reference beside {optimization}", served(BFLOAT16_TOLERANCE, {"reference": False}, half | {"reference": True}, **extra)
    for backend in (AUTO, *ATTENTIONS):
        if backend != PLAIN["attention"]:
            yield (
                f"attention {backend}",
                served(EIGHT_BIT_TOLERANCE if backend == "sage" else BFLOAT16_TOLERANCE, {"attention": backend}, half),
            )
    if "offload" in choices:
        yield f"offload {GROUP_OFFLOAD}", served(BFLOAT16_TOLERANCE, {"offload": GROUP_OFFLOAD}, half)
        yield f"offload {GROUP_OFFLOAD} in {FLOAT8}", served(BFLOAT16_TOLERANCE, {"offload": GROUP_OFFLOAD}, {"precision": FLOAT8})
    yield (
        "cache",
        served(FLOAT32_TOLERANCE, common_options={"cache": 1e9}, reference_on_cpu=True),
    )  # skips whenever it can, so that both sides skip the same
    if "tiling" in choices:
        yield "tiling", served(FLOAT32_TOLERANCE, common_options={"tiling": "always"}, reference_on_cpu=True)
    yield "compile", served(BFLOAT16_TOLERANCE, {"compile": True}, half)
    if FLOAT8_PRODUCTS in choices.get("precision", ()):
        yield f"compile in {FLOAT8_PRODUCTS}", served(EIGHT_BIT_TOLERANCE, {"compile": True, "precision": FLOAT8_PRODUCTS})
    yield "cuda_graphs", served(BFLOAT16_TOLERANCE, {"cuda_graphs": True}, half)
    if architecture.stages["denoiser"].can_shard:
        yield "cuda_graphs on ranks", served(BFLOAT16_TOLERANCE, {"cuda_graphs": True}, half, sharded_stage="denoiser")
        for mode in [each for each in choices.get("parallel", ["sequence"]) if each != AUTO]:
            own = {"parallel": mode} if "parallel" in choices else {}
            yield (
                f"parallel {mode}",
                served(BFLOAT16_TOLERANCE, own, half, sharded_stage="denoiser", max_ranks=2 if mode == "guidance" else 8),
            )
    if architecture.stages["vae_decoder"].can_shard:
        yield "parallel tiles", served(FLOAT32_TOLERANCE, common_options={"tiling": "always"}, sharded_stage="vae_decoder", max_ranks=2)


CHECKS: Mapping[str, Check | MeasuringCheck] = {
    SPEEDS_CHECK: MeasuringCheck(check_speeds),
    **{f"kernel {name}": Kernel(partial(_fused, each)) for name, each in fused.all_kernels().items()},
    **dict(large_kernel_checks()),
    **FULL_GPU_CHECKS,
    "kernel float8 product": Kernel(_product, BFLOAT16_TOLERANCE),
    "lora merged for a call": Kernel(partial(_lora, is_merged=True)),
    "lora added in place": Kernel(partial(_lora, is_merged=False)),
    "kernel attention": Kernel(partial(_attention, is_masked=False)),
    "kernel attention with a mask": Kernel(partial(_attention, is_masked=True)),
    **{f"{model} {name}": check for model in MODELS for name, check in _checks_of(model)},
    **{name: Kernel(partial(_vae, each), each.tolerance, each.reference) for name, each in VAE_OPTIMIZATIONS.items()},
}


class Checker:
    """Runs checks on one GPU, in this process. With a `model`, it runs only that model's checks and measures the GPU's speeds."""

    checks = CHECKS

    def __init__(self, folder: Path, gpu: int, model: NamedModel | None = None) -> None:
        self._folder = folder
        self._gpu = gpu
        if model is not None:
            self.checks = {SPEEDS_CHECK: CHECKS[SPEEDS_CHECK], **ModelChecks(model).table()}
        set_up_torch()

    def names(self) -> list[str]:
        return list(self.checks)

    def machine(self) -> Machine:
        versions: dict[str, str | None] = {"python": platform.python_version(), "aiprod": find_version()}
        versions |= {name: version_of(name) for name in (*PACKAGES, *KERNEL_PACKAGES)}
        versions |= {"cuda": torch.version.cuda, "hip": torch.version.hip, "driver": nvidia_driver()}
        machine = Machine(platform.platform(), versions, {name: os.environ[name] for name in REPORTED_VARIABLES if name in os.environ})
        try:
            device = usable_gpu()
        except ConfigError as error:
            return replace(machine, fault=f"no GPU can be checked: {error.message}")
        return replace(machine, cards=tuple(_describe(device, gpu) for gpu in range(_count(device))))

    def run(self, name: str) -> Result:
        try:
            with ExitStack() as cleanup:
                device = usable_gpu()
                if self._gpu:
                    torch.accelerator.set_device_index(self._gpu)
                # Ranks take the GPUs in order, so only the first can lead them.
                context = CheckContext(device, 1 if self._gpu else _count(device), self._folder, cleanup)
                check = self.checks[name]
                return _judge(name, check.measure(context)) if isinstance(check, MeasuringCheck) else _compare(name, check, context)
        except CannotRunError as error:
            return Result(name, SKIPPED, reason=str(error))
        except Exception as error:  # noqa: BLE001 - the other checks go on
            said = str(error).strip().partition("\n")[0]
            return Result(name, FAILED, reason=f"{type(error).__name__}: {said}", details=traceback.format_exc())
        finally:
            gc.collect()


def _count(device: torch.device) -> int:
    return 2 if device.type == "cpu" else torch.accelerator.device_count()  # ranks on a CPU are just processes


def _describe(device: torch.device, gpu: int) -> GPU:
    if device.type == "cuda":
        known = torch.cuda.get_device_properties(gpu)
        return GPU(known.name, round(known.total_memory / 1e9, 1), f"sm_{known.major}{known.minor}")
    if device.type == "mps":
        return GPU(torch.backends.mps.get_name(), round(torch.mps.recommended_max_memory() / 1e9, 1))
    return GPU(device.type)


def _judge(name: str, measured: Findings) -> Result:
    verdict = PASSED if measured.error is None else FAILED
    return Result(name, verdict, reason=measured.error, summary=measured.summary, figures=measured.figures)


def _compare(name: str, check: Check, context: CheckContext) -> Result:
    works = check.prepare(context)
    (made, first), (expected, plain_first) = (_time(work, context) for work in works)
    errors = {step: _distance(made[step], expected[step]) for step in expected}
    best, plain_best = (
        min((_time(work, context)[1] for _ in range(3 * context.at_full_size)), key=lambda seconds: sum(seconds.values()), default=only)
        for work, only in zip(works, (first, plain_first), strict=True)
    )
    failures = [
        f"{step} is not finite, or has another size" if error is None else f"{step} is off by {error:.2g}, more than {check.tolerance:g}"
        for step, error in errors.items()
        if error is None or error > check.tolerance
    ]
    return Result(
        name,
        FAILED if failures else PASSED,
        reference=check.reference,
        tolerance=check.tolerance,
        errors=errors,
        seconds=sum(best.values()),
        seconds_by_result=best,
        first_seconds=sum(first.values()),
        reference_seconds=sum(plain_best.values()),
        reason=f"compared with {check.reference}, {failures[0]}" if failures else None,
    )


def _time(work: Computation, context: CheckContext) -> tuple[dict[str, Tensor], dict[str, float]]:
    """Return the results, and the seconds that each took."""
    results = dict[str, Tensor]()
    seconds = dict[str, float]()
    began = perf_counter()
    with torch.no_grad():
        for name, results[name] in work():
            torch.get_device_module(context.device).synchronize()
            seconds[name] = round(perf_counter() - began, 6)
            began = perf_counter()
    return results, seconds


def _distance(made: Tensor, expected: Tensor) -> float | None:
    """Return the relative RMS error, or None if the shapes differ or the error is not finite."""
    if made.shape != expected.shape:
        return None
    made = made.cpu().float()
    expected = expected.cpu().float()
    distance = float((made - expected).norm() / expected.norm().clamp(min=1e-12))
    return float(f"{distance:.3g}") if math.isfinite(distance) else None
