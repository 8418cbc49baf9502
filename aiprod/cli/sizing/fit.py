"""Implement `aiprod fit`, which estimates the GPU memory and time of a video. It needs neither a GPU nor weights."""

import math
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod.capacity.gpus import OLDER_GPUS, GPUKind, find_gpu, format_bytes
from aiprod.capacity.shipped_configs import shipped_configs
from aiprod.cli.exits import AsJson, err, print_json, warn
from aiprod.cli.models.named_models import FamilyArg, FamilyPlugin, build_family, checked, family_args, plugin_names, split_model
from aiprod.cli.sizing.options import AsPools
from aiprod.cli.terminal import Terminal, make_table
from aiprod.cli.videos.outputs import check_output
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import AiprodError, InvalidRequestError
from aiprod_components.files.user_files import check_unedited

if TYPE_CHECKING:  # torch takes seconds to import
    from aiprod.capacity.layouts.rehearsed_costs import RehearsedRequest
    from aiprod.cli.serving.generated_config import GeneratedConfig
    from aiprod_components.families.base import Family

MIN_IDLE_SECONDS = 0.5  # a stage in which the GPU idles this long gets a note in the output


@shipped_configs(warn)  # if a model's configs cannot be fetched from the hub, use the copies that AIPROD ships
def fit(
    model: Annotated[
        str, typer.Argument(help="A name from `aiprod models`, FAMILY/PIPELINE, ORG/NAME on the hub, or a folder.", show_default=False)
    ],
    card: Annotated[
        str, typer.Option(help="The GPU: a name such as H100, a memory size such as 80GB, or a JSON report of `aiprod doctor --gpu`.")
    ] = "80GB",
    size: Annotated[str | None, typer.Option(metavar="WxH", help="Size in pixels. [default: the model's]")] = None,
    num_frames: Annotated[int | None, typer.Option("--frames", help="Length in frames. [default: the model's]")] = None,
    steps: Annotated[int | None, typer.Option("--steps", help="Denoising steps of the first stage. [default: the model's]")] = None,
    acceleration: Annotated[str | None, typer.Option(help="none (exact) or regular (fast). [default: the model's]")] = None,
    weights: Annotated[str | None, typer.Option(help="The folder of weights, or ORG/NAME. Only its config files are read.")] = None,
    arg: FamilyArg = None,
    plugin: FamilyPlugin = None,
    picture: Annotated[bool, typer.Option("--picture", help="Plan image-to-video. Implied for a model that needs an image.")] = False,
    save: Annotated[
        Path | None, typer.Option(help="Write a serve config for this machine's GPUs. If it has none, for --count GPUs of the kind --card.")
    ] = None,
    count: Annotated[int, typer.Option(min=1, help="How many GPUs to plan a layout for. --save uses this machine's GPUs, if any.")] = 1,
    pools: AsPools = False,
    as_json: AsJson = False,
) -> None:
    """Show the GPU memory and time that each stage of a video needs.

    Exit code 1: a stage does not fit on the GPU, and no layout was planned.
    """
    from aiprod_components.pipelines import REQUIRED_MEDIA

    name, pipeline = split_model(model, weights, plugins=plugin_names(arg or (), plugin or ()))
    args = family_args(name, weights, arg or (), plugins=plugin or ())
    if save is not None:
        check_output(save)
        check_unedited(save, field="save")
        if "weights" not in args and args["name"] != "miniature":
            raise InvalidRequestError("--save needs the folder of weights that will be served; name it with --weights", field="weights")
    gpu_kind = find_gpu(card, also=OLDER_GPUS)
    if pipeline in REQUIRED_MEDIA:  # the pipeline needs an upload, such as a video
        way_out = f"leave /{pipeline} out"
        raise InvalidRequestError(
            f"pipeline {pipeline} needs {REQUIRED_MEDIA[pipeline]}, and a rehearsal has none; {way_out}", field="model"
        )
    with err.status("rehearsing without weights"):
        from aiprod.capacity.layouts.rehearsed_costs import RehearsedRequest
        from aiprod.capacity.layouts.report import describe_choice, lines_of
        from aiprod.capacity.memory.fit import describe, describe_lone_video, describe_together, fit_together, time_lone_video
        from aiprod.capacity.memory.fit import fit as fit_stages
        from aiprod.capacity.rehearsal.runner import Rehearsal, check_rehearsable
        from aiprod.capacity.sample_requests import PROMPT, grey_image
        from aiprod.cli.serving.generated_config import find_gpus, precision_for
        from aiprod.cli.videos.inprocess import plan_request

        local_gpus = [] if save is None else find_gpus()
        family = _family(args, pipeline)
        check_rehearsable(family)
        if precision := precision_for(local_gpus or [gpu_kind], family, args):
            args |= precision
            family = _family(args, pipeline)
        # Supply a grey placeholder for each image that the model requires, or that --picture asks for.
        given: dict[str, Any] = {name: grey_image(family) for name in (*family.required_fields, *["image"] * picture)}
        if "reference_images" in given:
            given["reference_images"] = [given["reference_images"]]
        given |= {"size": size, "num_frames": num_frames, "num_inference_steps": steps, "acceleration": acceleration}
        named = f"{family.name}/{pipeline}" if pipeline else family.name
        planned = plan_request(PROMPT, VideoSettings(model=named, seed=0, **given), family=family)
        rehearsal = Rehearsal(family, planned.plan, gpu_kind)
        fits = fit_stages(rehearsal, family, gpu_kind)
        together = fit_together(rehearsal, family, gpu_kind)
        lacking = [each.stage for each in fits if not each.fits]
        lone = None if lacking or gpu_kind.speeds is None else time_lone_video(rehearsal, family, gpu_kind)
    if any((size, num_frames, steps, acceleration)) or "acceleration" in args:  # else the user has asked for nothing
        for warning in planned.warnings:
            warn(warning)
    report: dict[str, Any] = {
        "family": family.title,
        "pipeline": planned.request.pipeline,
        "video": planned.request.video.describe() if planned.request.has_frames else "audio only",
        "card": {"name": gpu_kind.name, "memory_gb": gpu_kind.memory_gb, "report": gpu_kind.report},
        "stages": describe(fits, gpu_kind),
        "shared_process": describe_together(together),
        "lone_video": None if lone is None else describe_lone_video(lone),
    }
    if precision:
        report["precision"] = precision["precision"]
    lines: list[str] = []
    try:
        if save is not None or count > 1 or pools:
            typical = RehearsedRequest(planned.request, rehearsal)
            made = _make_config(args, family, typical, [gpu_kind] * count, pools=pools, here=local_gpus)
            assert made.choice is not None
            report["layout"] = describe_choice(made.choice)
            lines = lines_of(made.choice)
            if save is not None:
                made.write(save)
                report["saved"] = made.summary
    finally:  # the needs say why there is no config
        if as_json:
            print_json(report)
        else:
            _print(report, lines)
    if lacking and "layout" not in report:  # a layout has chosen options with which all stages fit
        raise AiprodError(f"{gpu_kind.name} is too small for {', '.join(lacking)}")


def _family(args: dict[str, Any], pipeline: str) -> "Family":
    """Make the family. Without a folder it is a published one that has the pipeline."""
    from aiprod_components.architectures import FAMILIES, family_without_weights
    from aiprod_components.families.architecture import ACCELERATION_ARGS
    from aiprod_components.families.base import RANDOM_WEIGHTS

    if "weights" in args or args["name"] == "miniature":
        return build_family(args)
    if args["name"] not in FAMILIES:
        way_out = "name one of `aiprod models`, or a folder with --weights; a model on another server needs no GPU here"
        raise InvalidRequestError(f"model {args['name']} is none of {', '.join(FAMILIES)}; {way_out}", field="model")
    given = checked(args).model_dump(exclude_unset=True)
    if (published := family_without_weights(args["name"], hint=pipeline, options=given)) is None:
        return build_family(args | {"weights": RANDOM_WEIGHTS})
    options = given.keys() - {"name", *ACCELERATION_ARGS, "tiny_decoder", "plugins"}
    if others := options - set(published.options.names()) | options & set(published.options.hub_options):
        raise InvalidRequestError(f"--arg {min(others)} needs the model's folder; name it with --weights", field="arg")
    title = published.title.replace(published.options.dtype_name, given.get("precision", published.options.dtype_name))
    return replace(published, title=title, options=published.options.changed(**{key: given[key] for key in options}))


def _make_config(
    args: dict[str, Any],
    family: "Family",
    typical: "RehearsedRequest",
    gpus: list[GPUKind],
    *,
    pools: bool,
    here: list[GPUKind],
) -> "GeneratedConfig":
    """Make a config for this machine's GPUs (`here`), or for the given `gpus` if it has none."""
    from aiprod.capacity.layouts.costs import computed_from
    from aiprod.capacity.layouts.rehearsed_costs import work_of
    from aiprod.capacity.layouts.variants import costs_of
    from aiprod.capacity.memory.host_memory import ram_for_weights
    from aiprod.cli.serving.generated_config import gpus_to_use, make_config

    costs = costs_of([work_of(args, family, [typical], gpus_to_use(here or gpus))], source=computed_from(here or gpus))
    if here:
        return make_config(costs, here, ram=ram_for_weights(), pools=pools)
    return make_config(costs, gpus, cpus=math.inf, pools=pools)


def _print(report: dict[str, Any], layout: list[str]) -> None:
    gpu = report["card"]
    numbers = ("weights", "at most", "work", "time")
    rows = (
        (
            stage["stage"],
            format_bytes(1e9 * stage["weights_gb"]),
            format_bytes(1e9 * stage["peak_gb"]),
            f"{_count(stage['tflop'])} TFLOP",
            "" if stage["seconds"] is None else f"{stage['seconds']:.2f} s",
            ", ".join(stage["cards"]) or "no GPU alone",
        )
        for stage in report["stages"]
    )
    console = Terminal()
    console.print(make_table(("stage", *numbers, "fits on"), rows, numbers=numbers))
    for stage in report["stages"]:
        if not stage["fits"]:
            ways = "; ".join(stage["ways_out"]) or "nothing helps; ask for a smaller video"
            console.say(f"{stage['stage']} does not fit on {gpu['name']}: {ways}")
        _print_wait(stage, console)
    if ram := sum(stage["main_memory_gb"] for stage in report["stages"]):
        console.say(f"offloading takes {format_bytes(1e9 * ram)} of RAM")
    if host := sum(stage["host_cpu_seconds"] for stage in report["stages"]):
        console.say(f"encoding takes about {host:.1f} CPU seconds beside the GPU")
    _print_together(report["shared_process"], console)
    if lone := report["lone_video"]:
        moving = f", of which {lone['moving_seconds']:.1f} s move {format_bytes(1e9 * lone['moved_gb'])} of weights"
        console.say(f"a lone video takes {lone['seconds']:.1f} s there{moving if lone['moved_gb'] else ''}")
    console.say(f"{report['family']}; {report['pipeline']}, {report['video']}")
    if "precision" in report:
        console.say(f"the GPU has no bfloat16, so all figures are for precision: {report['precision']}")
    for line in layout:
        console.say(line)
    if report["stages"][0]["seconds"] is not None and not layout:
        source = f"the speeds in {gpu['report']}" if gpu["report"] else f"the data sheet of {gpu['name']}"
        console.say(f"times are computed from {source}, not measured")
    if "saved" in report:
        console.say(f"written: {report['saved']}")


def _print_wait(stage: dict[str, Any], console: Terminal) -> None:
    """Say what a stage waits for, if its GPU idles noticeably."""
    if stage["seconds"] is not None and stage["seconds"] - stage["card_seconds"] >= MIN_IDLE_SECONDS:
        is_offloading = stage["offload_seconds"] > stage["launch_seconds"]
        cause = "its offloaded weights" if is_offloading else f"the host to launch {stage['launches']:,} kernels"
        console.say(f"{stage['stage']} waits for {cause}; the GPU computes for {stage['card_seconds']:.2f} s")


def _print_together(together: dict[str, Any], console: Terminal) -> None:
    def size(name: str) -> str:
        return format_bytes(1e9 * together[f"{name}_gb"])

    residency = "take turns on the GPU" if together["moves"] else f"stay on the GPU, at most {size('peak')}"
    beside = f", with {size('main_memory')} of RAM" if together["main_memory_gb"] else ""
    console.say(f"in one process {size('weights')} of weights {residency}{beside}")
    if together["loras_gb"] or together["host_loras_gb"]:
        console.say(f"LoRAs keep up to {size('loras')} of free GPU memory, and {size('host_loras')} of RAM")


def _count(amount: float) -> str:
    """Write three digits of an amount, and all of one that has more before its point."""
    return f"{amount:,.0f}" if amount >= 100 else f"{amount:.3g}"
