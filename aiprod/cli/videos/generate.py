"""Implement `aiprod generate`, `plan` and `models`, which work with or without a server."""

import os
from collections.abc import Container, Sequence
from contextlib import nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.capacity.shipped_configs import shipped_configs
from aiprod.cli import exits
from aiprod.cli.exits import RESTART_WAIT_SECONDS, AsJson, err, print_json, print_result
from aiprod.cli.interrupts import interruptible, killed_if_stuck
from aiprod.cli.models import named_models
from aiprod.cli.terminal import (
    Terminal,
    Warn,
    catalogue_table,
    describe_left_out,
    job_progress,
    loras_table,
    models_table,
    plan_table,
    step_progress,
    summary,
    times_table,
)
from aiprod.cli.videos.backend_choice import choose_server, confirming_downloads
from aiprod.cli.videos.options import make_warning_printer, with_settings
from aiprod.cli.videos.outputs import check_media_output, is_stdout, with_format_of_path, with_image_defaults, write_named_by, write_output
from aiprod_client.client import Client
from aiprod_client.connection import DEFAULT_SERVER
from aiprod_client.settings import VideoSettings
from aiprod_client.video import GeneratedVideo
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod_components.families.base import Family
    from aiprod_components.plan import Plan

Prompt = Annotated[str, typer.Argument(help="What the video shows, in any language.", show_default=False)]
FilmFile = Annotated[Path | None, typer.Option("--film", help="A YAML file with the shots of a film, instead of a prompt.")]
Weights = Annotated[
    str | None, typer.Option(help="A folder of weights for --model, or ORG/NAME on the hub. The video is then made in this process.")
]
OptionalServerUrl = Annotated[
    str | None, typer.Option("--server", help=f"The server's URL. [default: $AIPROD_SERVER, or {DEFAULT_SERVER} if it answers]")
]


@with_settings  # replaces the parameter `settings` by one command-line option for each setting of a video
def generate(
    prompt: Prompt = "",
    output: Annotated[
        Path | None,
        typer.Option(
            "--output",
            "-o",
            help="The file to write: .mp4, .gif; .png, .jpg, .webp for an image; .m4a, .wav for audio; - for stdout. "
            "[default: named by the prompt]",
        ),
    ] = None,
    film: FilmFile = None,
    server: OptionalServerUrl = None,
    local: Annotated[bool, typer.Option("--local", help="Make the video in this process, even if a server answers.")] = False,
    weights: Weights = None,
    arg: named_models.FamilyArg = None,
    plugin: named_models.FamilyPlugin = None,
    as_json: AsJson = False,
    user: Annotated[str | None, typer.Option(help="Your end user, whom the server records for usage and erasure.")] = None,
    *,
    settings: VideoSettings,
) -> None:
    """Make a video. Prints the name of its file. Ctrl-C cancels it.

    If --server or AIPROD_SERVER names a server, that server must answer. Otherwise a server on this machine is used if one is
    running, and if not, the video is made in this process.
    """
    check_media_output(output, as_json=as_json)
    if output is not None:
        settings = with_format_of_path(settings, output)
    prompt, settings = _with_film(prompt, settings, film, output=None if is_stdout(output) else output)
    settings = with_image_defaults(settings)
    # The option that forces the video to be made in this process, if any.
    local_option = exits.first_given_option({"--local": local, "--weights": weights, "--arg": arg, "--plugin": plugin})
    if settings.model and named_models.is_path(settings.model):
        local_option = "a folder as --model"
    if server and local_option:
        raise InvalidRequestError(f"--server excludes {local_option}; leave one out", field="server")
    if local_option and not local and os.environ.get("AIPROD_SERVER"):
        exits.warn(f"{local_option} is for this process, so the server that AIPROD_SERVER names is not asked")
    server_url = None if local_option else choose_server(server)
    if user:
        settings = _for_user(settings, user, server=server_url)
    err.say(f"asking {server_url}" if server_url else "running in this process")
    warn = make_warning_printer()
    if server_url:
        video = _ask(server_url, prompt, settings, warn=warn)
    else:
        with killed_if_stuck(), nullcontext() if local_option else confirming_downloads():
            video = _run_here(prompt, settings, weights=weights, more=arg or (), plugins=plugin or (), warn=warn)
    if output is None:
        output = write_named_by(prompt if film is None else film.stem, video.data, video.media_type)
        size = len(video.data)
    else:
        size = write_output(video.data, output)
    err.say(summary(video, path=str(output), size=size))
    if left_out := describe_left_out(video.timings):
        err.say(f"left out: {left_out}")
    warn(video.warnings)
    if settings.draft:
        again = f"only a server can go on from it, so ask again without --draft and with --seed {video.seed}"
        next_step = again if video.id is None else f"finish it with: aiprod jobs finish {video.id}"
        err.say(f"this is a draft; {next_step}")
    if not is_stdout(output):
        facts = {name: value for name, value in asdict(video).items() if name != "data"}
        print_result(output, {"output": str(output), "server": server_url, **facts}, as_json=as_json)


@with_settings
@shipped_configs(exits.warn)
def plan(
    prompt: Prompt = "",
    film: FilmFile = None,
    arg: named_models.FamilyArg = None,
    plugin: named_models.FamilyPlugin = None,
    as_json: AsJson = False,
    *,
    settings: VideoSettings,
) -> None:
    """Show the steps that a video would take and the work of each. Needs no server and no weights."""
    from aiprod.cli.videos.inprocess import family_for_planning, plan_for_model
    from aiprod_components.plan import cost_of
    from deployments.service.catalogue import describe_plan

    prompt, settings = _with_film(prompt, settings, film)
    settings = with_image_defaults(settings)
    make = partial(family_for_planning, more=arg or (), plugins=plugin or ())
    planned = plan_for_model(prompt, settings, family_factory=make, plugins=named_models.plugin_names(arg or (), plugin or ()))
    described = describe_plan(planned)
    if as_json:
        print_json(described)
    else:
        out = Terminal()
        out.print(plan_table(described))
        out.say(f"cost: {cost_of(planned.plan):,.3f}, as quotas count it")
        for step in planned.plan.steps:
            if step.call.left_out:
                out.say(f"{step.name} leaves out {step.call.left_out}")
    make_warning_printer()(planned.warnings)


def models(
    server: OptionalServerUrl = None,
    local: Annotated[bool, typer.Option("--local", help="Ask no server.")] = False,
    as_json: AsJson = False,
) -> None:
    """List model families: the server's if one answers, or this process's. Then the published models, and where each LoRA acts."""
    if server and local:
        raise InvalidRequestError("--server excludes --local; leave one out", field="server")
    server_url = None if local else choose_server(server)
    err.say(f"asking {server_url}" if server_url else "in this process")
    if server_url:
        with Client(server_url) as client:
            found = client.models()
    else:
        from aiprod.cli.videos import inprocess

        found = inprocess.models()
    catalogue = named_models.list_catalogue()
    if as_json:
        print_json({"server": server_url, "data": found, "catalogue": catalogue})
    else:
        out = Terminal()
        out.print(models_table(found))
        out.say("published models, for `aiprod serve NAME` (~ is an estimate):")
        out.print(catalogue_table(catalogue))
        out.say("their licences, with the main limits; read the whole text before you use a model:")
        for line in named_models.list_licences():
            out.say(f" {line}")
        if (loras := loras_table(found)).row_count:
            out.say("LoRAs:")
            out.print(loras)


def _with_film(prompt: str, settings: VideoSettings, file: Path | None, *, output: Path | None = None) -> tuple[str, VideoSettings]:
    if file is None:
        if not prompt:
            raise InvalidRequestError("prompt is required; give one, or a film as --film FILE", field="prompt")
        return prompt, settings
    from aiprod.cli.videos.film_file import with_film  # imports the server's parser

    return with_film(prompt, settings, file, output=output)


def _for_user(settings: VideoSettings, user: str, *, server: str | None) -> VideoSettings:
    """Return the settings with an end user. Raises InvalidRequestError where no server would record that."""
    if server is None:
        raise InvalidRequestError(
            "--user is recorded by a server, and this video would be made in this process; leave it out", field="user"
        )
    if "user" in settings.more:
        raise InvalidRequestError("--user and --set both name the end user; leave one out", field="user")
    return replace(settings, more={**settings.more, "user": user})


def _ask(server: str, prompt: str, settings: VideoSettings, *, warn: Warn) -> GeneratedVideo:
    # SIGTERM cancels the video too, not only Ctrl-C.
    try:
        with interruptible(), Client(server) as client, job_progress(console=err, warn=warn) as show:
            video = client.generate(prompt, settings, on_change=show, patience=RESTART_WAIT_SECONDS)
    except KeyboardInterrupt:
        err.say("stopped; the server was told to cancel the video")
        raise
    err.print(times_table(video.timings))
    return video


def _check_lora_folder(family: "Family", plan: "Plan", *, asked_for: Container[str]) -> None:
    """Raise InvalidRequestError where a video uses nothing of --arg loras=FOLDER, but a trained LoRA: that folder's was meant."""
    from deployments.messages.receipts import applied_loras

    if family.lora_folder is None:
        return
    used = {use["name"] for step in plan.steps for use in applied_loras(step.call)}
    own = [name for name, file in family.lora_files.items() if file.parent == family.lora_folder]
    served = [name for name, file in family.trained_lora_files.items() if file.stem in used and file.stem not in asked_for]
    if served and used.isdisjoint(own):
        raise InvalidRequestError(
            f"lora {served[0]!r} is not in {family.lora_folder}, which has {', '.join(own) or 'none'}; name one of that folder, or leave "
            "out --arg loras to use the one that was trained here",
            field="loras",
        )


def _run_here(
    prompt: str, settings: VideoSettings, *, weights: str | None, more: Sequence[str], plugins: Sequence[str], warn: Warn
) -> GeneratedVideo:
    from aiprod.cli.videos import inprocess

    def make(model: str) -> "Family":
        return named_models.build_family(named_models.family_args(model, weights, more, plugins=plugins))

    planned = inprocess.plan_for_model(
        prompt, settings, family_factory=make, weights=weights, plugins=named_models.plugin_names(more, plugins)
    )
    _check_lora_folder(planned.family, planned.plan, asked_for=settings.loras or ())
    if planned.family.warning:
        exits.warn(f"{planned.family.name}: {planned.family.warning}")
    warn(planned.warnings)
    planned.family.pull()
    with err.status("loading"):
        stages = inprocess.load_stages(planned.family, plan=planned.plan)
    with step_progress([(step.name, step.call.stage) for step in planned.plan.steps], console=err) as start:
        video = inprocess.generate(planned.request, plan=planned.plan, stages=stages, watch=lambda step: start(step.name))
    return replace(video, warnings=(*planned.warnings, *video.warnings))
