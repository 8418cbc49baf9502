"""Implement `aiprod doctor`, which prints what `doctor.py` finds out about this machine.

With `--gpu`, the command instead runs the checks of the package `gpu_check`, and writes their results to a
report file. The checks use small test models, unless `--model` names a real model.
"""

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.cli.exits import FAILED, AsJson, err, first_given_option, print_json
from aiprod.cli.models.named_models import FamilyArg, FamilyPlugin, family_args, plugin_names, split_model
from aiprod.cli.sizing.options import typical_request
from aiprod.cli.terminal import print_fields
from aiprod.cli.videos.outputs import check_output
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod.cli.gpu_check.named_model import NamedModel

DEFAULT_REPORT = Path("aiprod-gpu-report.json")  # the default file for the report of --gpu
# The help texts of --model and --request.
MODEL_HELP = "With --gpu, measure this model's default video instead of small test models. Give a short name, ORG/NAME, or a folder."
REQUEST_HELP = "A field in which the request to --model differs from the default one, such as num_inference_steps=4. Can be repeated."


def doctor(
    gpu: Annotated[bool, typer.Option("--gpu", help="Check and time every kernel and option on the GPUs; exit 1 if one fails.")] = False,
    out: Annotated[Path | None, typer.Option(help=f"The report of --gpu, to attach to a bug. [default: {DEFAULT_REPORT}]")] = None,
    only: Annotated[str | None, typer.Option(help="Only the checks of --gpu with this text in their names, such as attention.")] = None,
    as_json: AsJson = False,
    model: Annotated[str | None, typer.Option(help=MODEL_HELP)] = None,
    arg: FamilyArg = None,
    plugin: FamilyPlugin = None,
    request: Annotated[list[str] | None, typer.Option(metavar="FIELD=VALUE", help=REQUEST_HELP)] = None,
) -> None:
    """Show what this machine has: device, memory, disk, a running server, extras and versions."""
    option_needing_model = first_given_option({"--arg": arg, "--plugin": plugin, "--request": request})
    if option_needing_model and not model:
        raise InvalidRequestError(f"{option_needing_model} needs --model; add that, or leave it out", field="model")
    if gpu:
        from aiprod.cli.gpu_check import default_report_path

        file = out or default_report_path(DEFAULT_REPORT)
        check_output(file)
        named_model = _fetch_model(model, arg or [], request or [], plugins=plugin or []) if model else None
        _check_gpus(file, only=only or "", model=named_model, as_json=as_json)
        return
    if option_needing_gpu := first_given_option({"--out": out, "--only": only, "--model": model}):
        raise InvalidRequestError(f"{option_needing_gpu} needs --gpu; add that, or leave it out", field="gpu")
    from aiprod.cli.diagnosis.doctor import examine_machine, format_report

    report = examine_machine()
    if as_json:
        print_json(asdict(report))
    else:
        print_fields(format_report(report))
    if report.decoder_error:  # this machine could not decode a test image or video
        raise typer.Exit(FAILED)


def _fetch_model(model: str, args: list[str], fields: list[str], *, plugins: list[str]) -> "NamedModel":
    from aiprod.cli.gpu_check.named_model import NamedModel

    name, pipeline = split_model(model, plugins=plugin_names(args, plugins))
    request = typical_request(fields) | ({"pipeline": pipeline} if pipeline else {})
    named_model = NamedModel(family_args(name, None, args, plugins=plugins), request)
    named_model.fetch()
    return named_model


def _check_gpus(file: Path, *, only: str, model: "NamedModel | None", as_json: bool) -> None:
    from aiprod.cli.gpu_check import check_gpus
    from aiprod.cli.interrupts import interruptible

    with interruptible():  # so that the child process on the GPU ends too
        report = check_gpus(file, only=only, model=model, show=err.say if as_json else typer.echo)
    if as_json:
        print_json(report.record())
    err.say(f"{report.summary()}; the report is {file}")
    if not report.has_passed:
        raise typer.Exit(FAILED)
