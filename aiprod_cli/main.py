"""`aiprod`: the commands that make videos, plan them and run the server

What needs torch or Ray is imported inside the command that needs it, so that help and the client of a server start at once.
"""

import os
import shlex
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import Annotated, Any

import typer

from aiprod_cli import k8s
from aiprod_cli.diagnosis.doctor_command import doctor
from aiprod_cli.exits import RETURN_SECONDS, AsJson, err, group, print_json
from aiprod_cli.models import calibrate, convert, named_models
from aiprod_cli.serving import drain, erase, keys, operating, usage
from aiprod_cli.serving.local_server import CONFIG, START_SECONDS, ServerError, interruptible, place_of, running_server
from aiprod_cli.sizing import capacity, fit
from aiprod_cli.sizing.options import AsPools, LatencyGoal, TypicalField, typical_request
from aiprod_cli.terminal import (
    Terminal,
    Warn,
    catalogue_table,
    job_lines,
    job_progress,
    loras_table,
    models_table,
    plan_table,
    startup_progress,
    step_progress,
    summary,
    times_table,
    word_left_out,
)
from aiprod_cli.training import data, publish, train
from aiprod_cli.videos import batch, evaluate, jobs
from aiprod_cli.videos.options import with_option_names, with_settings
from aiprod_cli.videos.outputs import as_named, check_output, for_a_picture, new_file, write_output
from aiprod_client.client import Client
from aiprod_client.connection import DEFAULT_SERVER
from aiprod_client.errors import AiprodClientError
from aiprod_client.settings import VideoSettings
from aiprod_client.video import GeneratedVideo
from aiprod_components.errors import ConfigError, InvalidRequestError

HELP = f"""Make videos from prompts, on this machine or on a server.

`aiprod serve` runs the included demo model, with a playground at {DEFAULT_SERVER}. On a GPU, `aiprod serve wan2.2-5b` runs a real one.
"""
READY_SECONDS = 5.0  # for a server to say whether it is ready

app = group("aiprod", help=HELP, add_completion=True)
app.add_typer(jobs.app)
app.command()(batch.batch)
app.add_typer(batch.batches)
app.add_typer(keys.keys)
keys.tenants.command("erase")(erase.erase)
app.add_typer(keys.tenants)
app.command()(named_models.pull)
app.command()(convert.convert)
app.command()(calibrate.calibrate)
app.command()(evaluate.evaluate)
app.add_typer(data.data)
app.command()(train.train)
app.command()(publish.publish)
app.add_typer(capacity.capacity)
app.command()(fit.fit)
app.add_typer(operating.operator)
app.command()(usage.usage)
app.command()(drain.drain)
app.add_typer(keys.webhooks)
app.add_typer(k8s.k8s)

Prompt = Annotated[str, typer.Argument(help="What the video shows, in any language.", show_default=False)]
Weights = Annotated[
    str | None, typer.Option(help="A folder of weights for --model, or ORG/NAME on the hub. The video is then made in this process.")
]
OnlyServer = Annotated[
    str | None, typer.Option("--server", help=f"The server's URL. [default: $AIPROD_SERVER, or {DEFAULT_SERVER} if it answers]")
]


def _print_version(is_asked: bool) -> None:
    if is_asked:
        from deployments.version import find_version

        typer.echo(f"aiprod {find_version()}")
        raise typer.Exit


@app.callback()
def aiprod(
    version: Annotated[bool, typer.Option("--version", is_eager=True, callback=_print_version, help="Print the version.")] = False,
) -> None:
    """Make videos from prompts, on this machine or on a server."""


@app.command()
@with_settings
def generate(
    prompt: Prompt,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output",
            "-o",
            help="The file to write: .mp4, .gif; .png, .jpg, .webp for a picture; .m4a, .wav for sound. [default: named by the prompt]",
        ),
    ] = None,
    server: OnlyServer = None,
    local: Annotated[bool, typer.Option("--local", help="Make the video in this process, even if a server answers.")] = False,
    weights: Weights = None,
    arg: named_models.FamilyArg = None,
    as_json: AsJson = False,
    user: Annotated[str | None, typer.Option(help="Your end user, whom the server records for usage and erasure.")] = None,
    *,
    settings: VideoSettings,
) -> None:
    """Make a video. This is done on a server if one answers, otherwise in this process. Ctrl-C cancels it."""
    if output is not None:
        check_output(output)
        settings = as_named(settings, output)
    settings = for_a_picture(settings)
    here = "--local" if local else "--weights" if weights else "--arg" if arg else None
    if settings.model and named_models.is_path(settings.model):
        here = "a folder as --model"
    if server and here:
        raise InvalidRequestError(f"--server excludes {here}; leave one out", field="server")
    chosen = None if here else _choose(server)
    if user:
        settings = _for_user(settings, user, server=chosen)
    err.say(f"asking {chosen}" if chosen else "running in this process")
    warn = _warner()
    video = _ask(chosen, prompt, settings, warn=warn) if chosen else _run_here(prompt, settings, weights=weights, more=arg or (), warn=warn)
    output = output or new_file(prompt, video.media_type)
    size = write_output(video.data, output)
    err.say(summary(video, path=str(output), size=size))
    if left_out := word_left_out(video.timings):
        err.say(f"left out: {left_out}")
    warn(video.warnings)
    if settings.draft:
        again = f"only a server can go on from it, so ask again without --draft and with --seed {video.seed}"
        err.say(f"this is a draft; {again if video.id is None else f'finish it with: aiprod jobs finish {video.id}'}")
    if as_json:
        facts = {name: value for name, value in asdict(video).items() if name != "data"}
        print_json({"output": str(output), "server": chosen, **facts})


@app.command()
@with_settings
def plan(prompt: Prompt, as_json: AsJson = False, *, settings: VideoSettings) -> None:
    """Show the steps that a video would take and the work of each. Needs no server and no weights."""
    from aiprod_cli.videos.inprocess import family_named, understand_for
    from aiprod_components.plan import cost_of
    from deployments.service.catalogue import describe_plan

    settings = for_a_picture(settings)
    asked = understand_for(prompt, settings, make=family_named)
    described = describe_plan(asked)
    if as_json:
        print_json(described)
    else:
        Terminal().print(plan_table(described))
        err.say(f"cost: {cost_of(asked.plan):,.3f}, as quotas count it")
        for step in asked.plan.steps:
            if step.call.left_out:
                err.say(f"{step.name} leaves out {step.call.left_out}")
        for warning in asked.warnings:
            err.say(with_option_names(warning))


@app.command()
def models(server: OnlyServer = None, as_json: AsJson = False) -> None:
    """List model families: the server's if one answers, or this process's. Then the published models, and where each LoRA acts."""
    chosen = _choose(server)
    err.say(f"asking {chosen}" if chosen else "in this process")
    if chosen:
        with Client(chosen) as client:
            found = client.models()
    else:
        from aiprod_cli.videos import inprocess

        found = inprocess.models()
    catalogue = named_models.list_catalogue()
    if as_json:
        print_json({"server": chosen, "data": found, "catalogue": catalogue})
    else:
        Terminal().print(models_table(found))
        err.say("published models, for `aiprod serve NAME` (~ is an estimate):")
        err.print(catalogue_table(catalogue))
        err.say("their licences, with the main limits; read the whole text before you use a model:")
        for line in named_models.list_licences():
            err.say(f" {line}")
        if (loras := loras_table(found)).row_count:
            err.say("LoRAs:")
            err.print(loras)


@app.command()
def serve(
    names: Annotated[list[str] | None, typer.Argument(metavar="[MODEL]...", help=named_models.MODEL, show_default=False)] = None,
    config: Annotated[Path | None, typer.Option(help="The serve config: families, replicas, GPUs. [default: the miniature's]")] = None,
    model: Annotated[str | None, typer.Option(help="Serve this family with a config made for this machine's GPUs, such as ltx2.")] = None,
    weights: Annotated[str | None, typer.Option(help="The folder of weights for --model, or ORG/NAME on the hub.")] = None,
    arg: named_models.ModelsArg = None,
    pools: AsPools = False,
    request: TypicalField = None,
    slo: LatencyGoal = None,
    save: Annotated[Path | None, typer.Option(help="Write the config that was made for the model to this file.")] = None,
    data: Annotated[Path | None, typer.Option(help="The folder of jobs, videos and keys. [default: the config's]")] = None,
    keys: Annotated[bool, typer.Option("--keys", help="Ask every client for an API key, as `keys: true` in the config does.")] = False,
    allow_origin: Annotated[
        list[str] | None, typer.Option(metavar="URL", help="Let pages of this site call the API. Can be repeated.")
    ] = None,
    moderation: Annotated[Path | None, typer.Option(help="A YAML file that says what checks prompts and frames.")] = None,
    port: Annotated[int | None, typer.Option(min=1, max=65535, help="The HTTP port. [default: the config's]")] = None,
    host: Annotated[str, typer.Option(help="The address to listen on; 0.0.0.0 needs --keys.")] = "127.0.0.1",
    grpc_port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="The gRPC port. [default: the config's; a free one with --port]")
    ] = None,
    start_timeout: Annotated[int, typer.Option(min=1, help="Seconds without progress after which the start fails.")] = START_SECONDS,
    verbose: Annotated[bool, typer.Option("--verbose", help="Print the log of Ray and the server instead of writing a file.")] = False,
    dashboard: Annotated[
        bool, typer.Option("--dashboard", help="Start Ray's dashboard too, which `serve status` and `ray status` ask.")
    ] = False,
) -> None:
    """Run the server on this machine until Ctrl-C. Prints a line for each video that is made."""
    families = _families_to_serve(names or (), model=model, weights=weights, more=arg or (), config=config, save=save)
    if not families and (pools or request or slo is not None):
        option = "--pools" if pools else "--request" if request else "--slo"
        raise InvalidRequestError(f"{option} needs --model, such as --model ltx2", field="model")
    args = _api_args(keys=keys, origins=allow_origin, data=data, moderation=moderation)
    create_key = _key_command(config, data)
    keeps_videos = config is None  # an operator's config means the same here as on a cluster
    with ExitStack() as stack:
        if families:
            config = save or Path(stack.enter_context(TemporaryDirectory())) / "serve_config.yaml"
            _plan_config(families, config, stack, request=typical_request(request), pools=pools, slo=slo, api_args=args)
        log = None if verbose else stack.enter_context(NamedTemporaryFile(prefix="aiprod-serve-", suffix=".log", delete=False))
        if log is not None:
            err.say(f"the server's log is {log.name}")
            stack.callback(_remove_if_empty, Path(log.name))  # nothing was started
        start = partial(running_server, config or CONFIG, port=port, grpc_port=grpc_port, host=host, patience=start_timeout)
        start = partial(start, keeps_videos=keeps_videos)
        starting = partial(startup_progress, log, console=err)
        server = stack.enter_context(start(log=log, dashboard=dashboard, api_args=args, warn=err.say, starting=starting))
        faces = server.url if server.grpc is None else f"{server.url}, gRPC at {server.grpc}"
        for line in filter(None, (*server.families, server.warning)):
            err.say(line)
        if keys:
            err.say(f"every request needs an API key; create one with: {create_key}")
        err.say(f"ready in {server.seconds_to_ready:.0f} s: {faces}")
        try:
            with job_lines(log, console=err):
                code = server.process.wait()
        except KeyboardInterrupt:
            err.say("stopping")
            return
        raise ServerError(f"the server ended by itself with code {code}{place_of(log)}")


def _api_args(*, keys: bool, origins: list[str] | None, data: Path | None, moderation: Path | None) -> dict[str, Any]:
    """Return the args of the API that options set in the place of the config's."""
    args: dict[str, Any] = {"keys": True} if keys else {}
    if origins:
        args["allowed_origins"] = origins
    if data is not None:
        args["data"] = str(data.absolute())
    if moderation is not None:
        from aiprod_components.text_files import read_yaml

        args["moderation"] = read_yaml(moderation, refuse=ConfigError).content or {}  # `null` is refused, not taken for off
    return args


def _key_command(config: Path | None, data: Path | None) -> str:
    """Return the command that creates an API key for this server."""
    command = f"aiprod keys create TENANT{'' if config is None else f' --config {shlex.quote(str(config))}'}"
    return command if data is None else f"AIPROD_DATA={shlex.quote(str(data.absolute()))} {command}"


def _families_to_serve(
    names: Sequence[str], *, model: str | None, weights: str | None, more: Sequence[str], config: Path | None, save: Path | None
) -> list[dict[str, Any]]:
    """Return the args of the families for which a config is made; none where there is one already."""
    if model is not None and len(names) > 1:
        way_out = f"name each as in {model}={names[0]}"
        raise InvalidRequestError(f"--model {model} is for one model, not {len(names)}; {way_out}", field="model")
    name = names[0] if names else None
    if name is not None and weights is not None:
        raise InvalidRequestError(f"{name} and --weights both name the weights; leave one out, or write --model {name}", field="weights")
    if model is None and name is None:
        if needing := "--weights" if weights else "--save" if save else "--arg" if more else None:
            raise InvalidRequestError(f"{needing} needs --model, such as --model ltx2", field="model")
        return []
    if config is not None:
        raise InvalidRequestError(f"{'--model' if model else name} makes a config of its own; leave out --config", field="config")
    if model is None:
        return named_models.args_of_models(names, more)
    return [named_models.family_args(model, name or weights, more)]


def _plan_config(
    models: Sequence[dict[str, Any]],
    path: Path,
    stack: ExitStack,
    *,
    request: dict[str, Any],
    pools: bool,
    slo: str | None,
    api_args: dict[str, Any],
) -> None:
    for args in models:
        named_models.checked(args)
    with err.status("looking at the GPUs and the weights"):
        from aiprod_cli.serving.planned_start import planned_config

        stack.enter_context(planned_config(models, path, request=request, pools=pools, slo=slo, api_args=api_args, say=err.say_lines))


app.command()(doctor)


@app.command()
def demo() -> None:
    """Start the server, make demo.mp4, stop the server."""
    from aiprod_cli.demo import make_demo

    make_demo()


def _remove_if_empty(path: Path) -> None:
    if path.stat().st_size == 0:
        path.unlink()


def _choose(named: str | None) -> str | None:
    """Return the URL of a server that is ready or busy, or None. Raises AiprodClientError if the one on the command line is neither."""
    server = named or os.environ.get("AIPROD_SERVER") or DEFAULT_SERVER
    with Client(server) as client:
        asked_at = time.monotonic()
        if client.ready(timeout=READY_SECONDS):
            return server
    if time.monotonic() - asked_at >= READY_SECONDS:  # where nothing listens, the connection is refused at once
        err.say(f"the server at {server} has not answered in {READY_SECONDS:g} s; waiting for it")
        return server
    if named:
        raise AiprodClientError(f"no AIPROD server is ready at {server}; start one with `aiprod serve`, or use --local", code="unreachable")
    if server != DEFAULT_SERVER:
        err.say(f"no server is ready at {server}, which AIPROD_SERVER names")
    return None


def _for_user(settings: VideoSettings, user: str, *, server: str | None) -> VideoSettings:
    """Return the settings with an end user. Raises InvalidRequestError where no server would record that."""
    if server is None:
        raise InvalidRequestError(
            "--user is recorded by a server, and this video would be made in this process; leave it out", field="user"
        )
    if "user" in settings.more:
        raise InvalidRequestError("--user and --set both name the end user; leave one out", field="user")
    return replace(settings, more={**settings.more, "user": user})


def _warner() -> Warn:
    """Return a function that prints the warnings which it has not printed yet. Most are known before the work, when Ctrl-C saves it."""
    said = set[str]()

    def warn(warnings: Sequence[str]) -> None:
        for warning in warnings:
            if warning not in said:
                said.add(warning)
                err.say(with_option_names(warning))

    return warn


def _ask(server: str, prompt: str, settings: VideoSettings, *, warn: Warn) -> GeneratedVideo:
    # SIGTERM cancels the video too, not only Ctrl-C.
    try:
        with interruptible(), Client(server) as client, job_progress(console=err, warn=warn) as show:
            video = client.generate(prompt, settings, on_change=show, patience=RETURN_SECONDS)
    except KeyboardInterrupt:
        err.say("stopped; the server was told to cancel the video")
        raise
    err.print(times_table(video.timings))
    return video


def _run_here(prompt: str, settings: VideoSettings, *, weights: str | None, more: Sequence[str], warn: Warn) -> GeneratedVideo:
    from aiprod_cli.videos import inprocess

    asked = inprocess.understand_for(
        prompt, settings, make=lambda model: named_models.make_with(named_models.family_args(model, weights, more)), weights=weights
    )
    warn(asked.warnings)
    asked.family.pull()
    with err.status("loading"):
        stages = inprocess.load_stages(asked.family, plan=asked.plan)
    with step_progress([(step.name, step.call.stage) for step in asked.plan.steps], console=err) as start:
        video = inprocess.generate(asked.request, plan=asked.plan, stages=stages, watch=lambda step: start(step.name))
    return replace(video, warnings=(*asked.warnings, *video.warnings))


if __name__ == "__main__":
    app()
