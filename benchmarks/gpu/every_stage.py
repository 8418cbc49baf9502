"""Time every stage on a GPU at true size with random weights, beside diffusers and beside what `aiprod fit` computes.

python -m benchmarks.gpu.every_stage [--model ltx2] [--repeats 3] [--size 1280x704] [--frames 121]

Writes results/every_stage.json. The distilled LTX-2 2.3 is run stage by stage, in bfloat16, in float8 and compiled, and then by diffusers'
own pipeline with networks of the same size. `aiprod doctor --gpu` times the single kernels.
A stage is loaded, timed and dropped, so a GPU of 80 GB is enough; what does not fit is reported. Nothing is downloaded. `--tiny` runs the
miniature on the CPU, as a trial. `--model aiprod` runs AIPROD v2 instead, in float32, in bfloat16 and compiled.

The denoiser and the refiner also take a step for batches of 1 to 8 requests. `utilisation` is the fraction of the GPU's peak
arithmetic in bfloat16.

For LTX-2 the goal run comes first, whatever --size and --frames say: one stage, 768x512, 121 frames, 8 steps without guidance, in bfloat16,
plain and compiled. Its seconds in all and its denoiser's utilisation are printed beside the goals for one H100: at most 9.5 s, and at least
55 %. The seconds are the sum of the stages' own, without loading, transfers between stages and the encoding of the mp4.
"""

import argparse
import gc
import json
import operator
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import torch
from torch import nn

from aiprod.capacity.gpus import GPUKind, find_gpu
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.cli.videos.inprocess import family_for_planning, plan_request
from aiprod_client.settings import VideoSettings
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.architectures.ltx2.family import LTX2Family, ltx2_without_weights
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.architectures.ltx2.outline import OutlinedLTX2
from aiprod_components.calls import DecodeVideo, Denoise, Refine
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress
from aiprod_components.plan import Plan, fill
from aiprod_components.stages import make_stage
from benchmarks.gpu.ltx2_step import peak_of
from benchmarks.measuring import RESULTS, circumstances, medians

PROMPT = "waves break on black rocks"
OPTIONS = {
    "bfloat16": LTX2Options(),
    "float8": LTX2Options(precision="float8"),
    "compiled": LTX2Options(compile=True),
    "float8_products": LTX2Options(precision="float8_products", compile=True),
}
OWN_OPTIONS = {"bfloat16": BackboneOptions("bfloat16"), "compiled": BackboneOptions("bfloat16", compile=True)}
BATCHES = (1, 2, 4, 8)
OPTIONAL = ("text_encoder", "denoiser", "refiner")  # the stages that the options change
GOAL_VIDEO = VideoSettings(size="768x512", num_frames=121, seed=0)
GOAL_GPU, GOAL_STEPS, GOAL_SECONDS, GOAL_UTILISATION = "H100", 8, 9.5, 0.55
GOAL_FORMS = ("bfloat16", "compiled", "float32")  # the last is that of a trial


class DrawnLTX2(OutlinedLTX2):
    """LTX-2 at its true size, with random weights."""

    place: ClassVar[str] = "cuda"


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--model", choices=("ltx2", "aiprod"), default="ltx2")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--size", default="1280x704")
    parser.add_argument("--frames", type=int, default=121)
    parser.add_argument("--tiny", action="store_true")
    parser.add_argument("--out", type=Path, default=RESULTS / "every_stage.json")
    options = parser.parse_args(arguments)
    if options.repeats < 1:
        parser.error(f"--repeats is {options.repeats}; it must be 1 or more")
    if not (options.tiny or torch.cuda.is_available()):
        sys.stderr.write("no CUDA device; run this on a GPU with 48 GB or more, or with --tiny as a trial\n")
        return 2
    device = torch.device("cpu" if options.tiny else "cuda")
    settings = VideoSettings(size="64x64" if options.tiny else options.size, num_frames=9 if options.tiny else options.frames, seed=0)
    model = "miniature" if options.tiny else options.model
    gpu = None if options.tiny else torch.cuda.get_device_name()
    options.out.parent.mkdir(parents=True, exist_ok=True)
    result: dict[str, Any] = {
        **circumstances("torch", "diffusers"),
        "card": gpu,
        "model": model,
        "video": f"{settings.size}x{settings.num_frames}",
        "goal_rows": [],
        "goals": [],
        "rows": [],
    }

    def report(key: str, rows: Iterable[dict[str, Any]], shown: Callable[[Mapping[str, Any]], str]) -> None:
        for row in rows:
            result[key].append(row)
            options.out.write_text(json.dumps(result, indent=2) + "\n")  # after each row: a compiler that fails must not lose the others
            sys.stdout.write(f"{row['what']:34} {row['how']:16} {shown(row)}\n")
            sys.stdout.flush()

    if model != "aiprod":
        family, video = family_for(model), settings if options.tiny else GOAL_VIDEO
        sys.stdout.write(f"goal run: one stage, {video.size}, {video.num_frames} frames, {GOAL_STEPS} steps\n")
        for how, form in forms_of(family, device).items():
            if how in GOAL_FORMS:
                report("goal_rows", stages(family, goal_plan(family, video), device, forms={how: form}, repeats=options.repeats), _shown)
                report("goals", compare_with_goals(result["goal_rows"], how=how, card=gpu), _shown_beside_goal)
    sys.stdout.write(f"two stages: {settings.size}, {settings.num_frames} frames\n")
    report("rows", measure(settings, device, model=model, repeats=options.repeats), _shown)
    return 0


def goal_plan(family: Family, video: VideoSettings) -> Plan:
    """Plan one stage of eight steps, each with one pass of the network."""
    return plan_for(family, replace(video, model=f"{family.name}/ti2vid_one_stage", num_inference_steps=GOAL_STEPS, guidance_scale=1.0))


def compare_with_goals(rows: Iterable[Mapping[str, Any]], *, how: str, card: str | None) -> list[dict[str, Any]]:
    """Return what the goal run reached beside each goal. `met` is None without a figure, and on another card than that of the goals."""
    own = {row["what"].partition(":")[0]: row for row in rows if row["how"] == how}
    seconds, used = own.get("all stages", {}).get("seconds"), own.get("denoiser", {}).get("utilisation")
    goals = (
        ("goal: seconds in all", seconds, "at most", GOAL_SECONDS, operator.le),
        ("goal: model FLOPs utilisation", used, "at least", GOAL_UTILISATION, operator.ge),
    )
    is_judged = GOAL_GPU in (card or "")
    return [
        {"what": what, "how": how, "reached": reached, "bound": bound, "goal": goal}
        | {"met": meets(reached, goal) if is_judged and reached is not None else None}
        for what, reached, bound, goal, meets in goals
    ]


def _shown_beside_goal(row: Mapping[str, Any]) -> str:
    form = "{:.2f} s" if row["bound"] == "at most" else "{:.1%}"
    reached = "not measured" if row["reached"] is None else form.format(row["reached"])
    verdict = {True: "met", False: "missed", None: "not judged"}[row["met"]]
    return f"{reached}  (goal on one {GOAL_GPU}: {row['bound']} {form.format(row['goal'])})  {verdict}"


def _shown(row: Mapping[str, Any]) -> str:
    if row.get("seconds") is None:
        return str(row["fault"])
    computed = f"  (computed {row['computed_seconds']:.4f} s)" if row.get("computed_seconds") else ""
    used = f"  {row['utilisation']:.0%} of the peak" if row.get("utilisation") else ""
    batches = "".join(f"  batch {size}: {rate:.2f} steps/s" for size, rate in row.get("steps_a_second_by_batch", {}).items())
    return f"{row['seconds']:.4f} s{computed}{used}{batches}"


def measure(settings: VideoSettings, device: torch.device, *, model: str, repeats: int) -> Iterator[dict[str, Any]]:
    family = family_for(model)
    plan = plan_for(family, replace(settings, model="aiprod/ti2vid_two_stages" if model == "aiprod" else f"{model}/distilled"))
    yield from stages(family, plan, device, forms=forms_of(family, device), repeats=repeats)
    if isinstance(family, LTX2Family):
        try:
            yield from by_diffusers(drawn(family, LTX2Options()), settings, device, repeats=repeats)
        except torch.OutOfMemoryError as error:
            yield {"what": "the rest", "how": "diffusers", "seconds": None, "fault": str(error).partition(". ")[0]}


def family_for(model: str) -> Family:
    return ltx2_without_weights("2.3", "distilled") if model == "ltx2" else family_for_planning(model)


def plan_for(family: Family, settings: VideoSettings) -> Plan:
    return plan_request(PROMPT, settings, family=family).plan


def stages(family: Family, plan: Plan, device: torch.device, *, forms: Mapping[str, Family], repeats: int) -> Iterator[dict[str, Any]]:
    """Time each step of a plan with each of the family's forms, then add them up. A step's last result is the input of the next."""
    gpu = card_of(device)
    plain = next(iter(forms))
    computed, results = Rehearsal(family, plan).steps, dict[str, Any]()
    seconds: dict[str, list[Any]] = {how: [] for how in forms}
    for step in plan.steps:
        call, needs = fill(step.call, results), computed[step.name]
        for how, form in forms.items():
            if how != plain and call.stage not in OPTIONAL:
                seconds[how].append(seconds[plain][-1])
                continue
            row: dict[str, Any] = {"what": f"{call.stage}: {step.name}", "how": how, "network_calls": call.work(family.grid).network_calls}
            try:
                results[step.name], measured = run(form, call, device, repeats=repeats)
                row |= measured | {"utilisation": share(needs.flops / 1e12 / measured["seconds"], peak_of(device))}
            except (RuntimeError, ConfigError) as error:  # no memory, or a compiler that fails
                row |= {"seconds": None, "fault": str(error).partition(". ")[0]}
            if how == plain:
                row |= {"computed_peak_gb": needs.peak_bytes / 1e9, "computed_seconds": None if gpu is None else needs.seconds(gpu)}
            seconds[how].append(row["seconds"])
            gc.collect()
            torch.cuda.empty_cache()
            yield row
        if step.name not in results:
            return
    yield from ({"what": "all stages", "how": how, "seconds": sum(each)} for how, each in seconds.items() if None not in each)


def forms_of(family: Family, device: torch.device) -> dict[str, Family]:
    """Return the family with each of the options that are measured, its default first. A trial on the CPU has that alone."""
    if isinstance(family, LTX2Family):
        return {how: drawn(family, options) for how, options in OPTIONS.items()}
    others = {} if device.type == "cpu" else OWN_OPTIONS
    return {"float32": family} | {how: replace(family, options=options) for how, options in others.items()}


def card_of(device: torch.device) -> GPUKind | None:
    """Return the known card that the device is, or None."""
    try:
        return find_gpu(torch.cuda.get_device_name(device)) if device.type == "cuda" else None
    except InvalidRequestError:
        return None


def share(reached: float, peak: float | None) -> float | None:
    return None if peak is None else reached / peak


def run(family: Family, call: Any, device: torch.device, *, repeats: int) -> tuple[Any, dict[str, Any]]:
    """Load the stage of a call, and return its result and what was measured. Frames are decoded, and not encoded."""
    stage = make_stage(call.stage, family, device=device)

    def work() -> Any:
        return [None for _ in stage.frames(call, NoProgress())] if isinstance(call, DecodeVideo) else stage.run(call, NoProgress())

    made, seconds, peak = timed(work, device, repeats=repeats)
    rates: dict[int, float] = {}
    if isinstance(call, Denoise | Refine):
        with suppress(torch.OutOfMemoryError):  # larger batches are left out
            for size in BATCHES:
                rates[size] = size / timed(partial(stage.step, [stage.start(call)] * size), device, repeats=repeats)[1]
    return made, {"seconds": seconds, "peak_gb": peak, "steps_a_second_by_batch": rates}


def drawn(family: LTX2Family, options: LTX2Options) -> DrawnLTX2:
    given: dict[str, Any] = {field.name: getattr(family, field.name) for field in fields(family)}
    given["options"] = options
    return DrawnLTX2(**given)


def by_diffusers(family: DrawnLTX2, settings: VideoSettings, device: torch.device, *, repeats: int) -> Iterator[dict[str, Any]]:
    """Time the draft, the refinement and the decoding of diffusers' own pipeline, whose prompt is encoded before."""
    from diffusers.pipelines.ltx2.pipeline_ltx2 import LTX2Pipeline
    from diffusers.schedulers.scheduling_flow_match_euler_discrete import FlowMatchEulerDiscreteScheduler

    kind: Any = LTX2Pipeline
    parts: dict[str, Any] = {name: family.load(name) for name in ("vae", "audio_vae", "transformer", "vocoder")}
    pipeline: Any = kind(
        scheduler=FlowMatchEulerDiscreteScheduler(),
        text_encoder=None,
        tokenizer=None,
        connectors=_Connected(parts["transformer"]),
        **parts,
    )
    pipeline.set_progress_bar_config(disable=True)
    width, height = (int(side) for side in str(settings.size).split("x"))
    config = parts["transformer"].config
    embeds = torch.randn(1, 1024, config.cross_attention_dim, device=device, dtype=family.dtype)
    unguided = dict.fromkeys(("guidance_scale", "audio_guidance_scale", "modality_scale", "audio_modality_scale"), 1.0)
    unguided |= dict.fromkeys(("stg_scale", "audio_stg_scale", "guidance_rescale", "audio_guidance_rescale"), 0.0)
    for what, part, sigmas in (
        ("denoiser: draft", 2, family.sampling.distilled_sigmas),
        ("refiner: refined", 1, family.sampling.refinement_sigmas),
    ):

        def sample(part: int = part, sigmas: tuple[float, ...] = sigmas) -> Any:
            return pipeline(
                prompt_embeds=embeds,
                prompt_attention_mask=torch.ones(1, 1024, device=device, dtype=torch.long),
                height=height // part,
                width=width // part,
                num_frames=settings.num_frames,
                sigmas=list(sigmas[:-1]),
                num_inference_steps=len(sigmas) - 1,
                output_type="latent",
                return_dict=False,
                **unguided,
            )

        (video, _), seconds, peak = timed(sample, device, repeats=repeats)
        yield {"what": what, "how": "diffusers", "seconds": seconds, "peak_gb": peak}
    _, seconds, peak = timed(lambda: parts["vae"].decode(video.to(family.dtype), None, return_dict=False), device, repeats=repeats)
    yield {"what": "vae_decoder: video", "how": "diffusers", "seconds": seconds, "peak_gb": peak}


class _Connected(nn.Module):
    """Gives the pipeline embeds that have gone through the connectors already; those for the sound have another width."""

    def __init__(self, transformer: Any) -> None:
        super().__init__()
        self._width = transformer.config.audio_cross_attention_dim
        self.device, self.dtype = transformer.device, transformer.dtype  # which the pipeline asks it for

    def forward(self, embeds: torch.Tensor, mask: torch.Tensor, **_: Any) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
        return embeds, embeds[..., : self._width], mask


def timed(work: Callable[[], Any], device: torch.device, *, repeats: int) -> tuple[Any, float, float | None]:
    """Return the last result, the median seconds, and the peak memory in gigabytes on a GPU."""

    def waited_for() -> Any:
        with torch.inference_mode():
            made = work()
        if device.type == "cuda":
            torch.cuda.synchronize()
        return made

    if device.type == "cuda":
        torch.cuda.reset_peak_memory_stats()
    ((seconds, made),) = medians(waited_for, repeats=repeats)
    return made, seconds, torch.cuda.max_memory_allocated() / 1e9 if device.type == "cuda" else None


if __name__ == "__main__":
    sys.exit(main())
