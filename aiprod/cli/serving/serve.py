"""Implement `aiprod serve`, which reads or generates a Serve config and runs the server on this machine."""

import shlex
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import Annotated, Any

import typer

from aiprod.cli.exits import err, first_given_option, warn
from aiprod.cli.models import named_models
from aiprod.cli.serving.local_server import START_SECONDS, ServerError, log_hint, running_server
from aiprod.cli.serving.log_rotation import rotating
from aiprod.cli.sizing.options import AsPools, LatencyGoal, TypicalRequestFields, typical_request
from aiprod.cli.terminal import (
    job_lines,
    startup_progress,
)
from aiprod.cli.videos.outputs import refuse_stdout
from aiprod.default_config import DEFAULT_CONFIG
from aiprod.local.model_names import DEFAULT_FAMILY
from aiprod_components.errors import ConfigError, InvalidRequestError


def serve(
    names: Annotated[list[str] | None, typer.Argument(metavar="[MODEL]...", help=named_models.MODEL_HELP, show_default=False)] = None,
    config: Annotated[
        Path | None, typer.Option(help="The config file, which lists models, replicas and GPUs. [default: the demo model's config]")
    ] = None,
    model: Annotated[str | None, typer.Option(help="Serve this model, such as ltx2, with a config made for this machine's GPUs.")] = None,
    weights: Annotated[str | None, typer.Option(help="The folder of weights for --model, or ORG/NAME on the Hugging Face Hub.")] = None,
    arg: named_models.ModelsArg = None,
    plugin: named_models.ModelsPlugin = None,
    pools: AsPools = False,
    request: TypicalRequestFields = None,
    slo: LatencyGoal = None,
    save: Annotated[Path | None, typer.Option(help="Write the config that was made for the model to this file.")] = None,
    data: Annotated[Path | None, typer.Option(help="The folder of jobs, videos and keys. [default: the config's]")] = None,
    keys: Annotated[
        bool, typer.Option("--keys", help="Require an API key from every client. This is always on once a key exists.")
    ] = False,
    allow_origin: Annotated[
        list[str] | None, typer.Option(metavar="URL", help="Let pages of this site call the API. Can be repeated.")
    ] = None,
    moderation: Annotated[Path | None, typer.Option(help="A YAML file that configures the moderation of prompts and frames.")] = None,
    port: Annotated[int | None, typer.Option(min=1, max=65535, help="The HTTP port. [default: the config's]")] = None,
    host: Annotated[
        str, typer.Option(help="The address to listen on, for HTTP and gRPC. An address that other machines can reach needs --keys.")
    ] = "127.0.0.1",
    grpc_port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="The gRPC port. [default: the config's; a free one with --port]")
    ] = None,
    start_timeout: Annotated[int, typer.Option(min=1, help="Seconds without progress after which the start fails.")] = START_SECONDS,
    verbose: Annotated[
        bool, typer.Option("--verbose", help="Print the log of Ray and the server instead of writing it to a file.")
    ] = False,
    dashboard: Annotated[
        bool, typer.Option("--dashboard", help="Start Ray's dashboard too. The commands `serve status` and `ray status` need it.")
    ] = False,
) -> None:
    """Run the server on this machine until Ctrl-C. Prints a line for each video that is made."""
    refuse_stdout(save)  # --save must name a file
    # The settings of each model that the command line names. If it names any, a config is generated for them.
    families = _families_to_serve(names or (), model=model, weights=weights, more=arg or (), plugins=plugin or (), config=config, save=save)
    if not families and (pools or request or slo is not None):
        option = first_given_option({"--pools": pools, "--request": request}) or "--slo"
        raise InvalidRequestError(f"{option} needs --model, such as --model ltx2", field="model")
    args = _api_args(keys=keys, origins=allow_origin, data=data, moderation=moderation)  # these override the config
    key_command = _key_command(config, data)  # the command that creates an API key, for a hint to the user
    with ExitStack() as stack:
        if families:
            _check_data_is_free(data)
            config = save or Path(stack.enter_context(TemporaryDirectory())) / "serve_config.yaml"
            _plan_config(families, config, stack, request=typical_request(request), pools=pools, slo=slo, api_args=args)
        log = None if verbose else stack.enter_context(NamedTemporaryFile(prefix="aiprod-serve-", suffix=".log", delete=False))
        if log is not None:
            err.say(f"the server's log is {log.name}")
            stack.callback(_remove_if_empty, Path(log.name))  # nothing was started
            stack.enter_context(rotating(log))
        start = partial(running_server, config or DEFAULT_CONFIG, port=port, grpc_port=grpc_port, host=host, start_timeout=start_timeout)
        starting = None if verbose else partial(startup_progress, console=err)
        server = stack.enter_context(start(log=log, dashboard=dashboard, api_args=args, warn=warn, starting=starting))
        addresses = server.url if server.grpc is None else f"{server.url}, gRPC at {server.grpc}"
        for line in filter(None, server.families):
            err.say(line)
        if keys or server.needs_keys:
            err.say(f"every request needs an API key; create one with: {key_command}")
        err.say(f"ready in {server.seconds_to_ready:.0f} s: {addresses}")
        try:
            with job_lines(None if verbose else server.events, console=err):
                code = server.process.wait()
        except KeyboardInterrupt:
            err.say("stopping")
            return
        raise ServerError(f"the server ended by itself with code {code}{log_hint(log)}")


def _api_args(*, keys: bool, origins: list[str] | None, data: Path | None, moderation: Path | None) -> dict[str, Any]:
    """Return the API args that command-line options override in the config."""
    args: dict[str, Any] = {"keys": True} if keys else {}
    if origins:
        args["allowed_origins"] = origins
    if data is not None:
        args["data"] = str(data.absolute())
    if moderation is not None:
        from aiprod_components.files.config_files import read_yaml

        args["moderation"] = read_yaml(moderation, error_type=ConfigError).content or {}  # `null` is refused, not taken for off
    return args


def _check_data_is_free(data: Path | None) -> None:
    """Refuse a second server before its layout is planned, which can take minutes."""
    from deployments.config.settings import data_folder
    from deployments.storage.data_folder import claim_folder

    with claim_folder(data_folder(data), url=""):
        pass


def _key_command(config: Path | None, data: Path | None) -> str:
    """Return the command that creates an API key for this server."""
    command = "aiprod keys create TENANT"
    if config is not None:
        command += f" --config {shlex.quote(str(config))}"
    return command if data is None else f"AIPROD_DATA={shlex.quote(str(data.absolute()))} {command}"


def _families_to_serve(
    names: Sequence[str],
    *,
    model: str | None,
    weights: str | None,
    more: Sequence[str],
    plugins: Sequence[str],
    config: Path | None,
    save: Path | None,
) -> list[dict[str, Any]]:
    """Return the args of the families for which a config is made; none where there is one already."""
    if plugins and config is not None:
        way_out = f"add `plugins: [{', '.join(plugins)}]` to the args of its models, or leave out --config"
        raise InvalidRequestError(f"--plugin does not change the config {config}; {way_out}", field="plugin")
    if plugins and not names and model is None and weights is None:
        names = [DEFAULT_FAMILY]
    if model is not None and len(names) > 1:
        way_out = f"name each as in {model}={names[0]}"
        raise InvalidRequestError(f"--model {model} is for one model, not {len(names)}; {way_out}", field="model")
    name = names[0] if names else None
    if name is not None and weights is not None:
        raise InvalidRequestError(f"{name} and --weights both name the weights; leave one out, or write --model {name}", field="weights")
    if model is None and name is None:
        if option := first_given_option({"--weights": weights, "--save": save, "--arg": more}):
            raise InvalidRequestError(f"{option} needs --model, such as --model ltx2", field="model")
        return []
    if config is not None:
        raise InvalidRequestError(f"{'--model' if model else name} makes a config of its own; leave out --config", field="config")
    if model is None:
        return named_models.args_of_models(names, more, plugins=plugins)
    return [named_models.family_args(model, name or weights, more, plugins=plugins)]


def _say_lines(text: str) -> None:
    for line in text.split("\n"):
        err.say(line)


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
        from aiprod.cli.serving.planned_start import planned_config

        stack.enter_context(planned_config(models, path, request=request, pools=pools, slo=slo, api_args=api_args, say=_say_lines))


def _remove_if_empty(path: Path) -> None:
    with suppress(FileNotFoundError):  # a cleaner of temporary files has removed it
        if path.stat().st_size == 0:
            path.unlink()
