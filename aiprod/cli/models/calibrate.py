"""Implement `aiprod calibrate`, which measures a model's MagCache table.

Requests with `--acceleration regular` use that table to decide which denoising steps to skip. A table holds for one
number of steps, either with guidance or without. The output file can have several tables.
"""

import math
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from aiprod.cli.exits import AsJson, err, print_result
from aiprod.cli.models.named_models import FamilyArg, FamilyPlugin, build_family, family_args, plugin_names
from aiprod.cli.terminal import step_progress
from aiprod.cli.videos.options import make_warning_printer, with_settings
from aiprod.cli.videos.outputs import refuse_stdout
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import check_output, write_file

if TYPE_CHECKING:
    from aiprod_components.families.base import Family

OUTPUT_HELP = "The JSON file to write. For each number of steps, it can hold two tables: one with guidance, and one without."
# The family args (`--arg`) that calibration ignores:
# - `split` runs a model's two transformers in separate processes, but calibration runs both in this process.
# - `magnitudes` names the file of MagCache tables, which may not exist yet.
IGNORED_ARGS = ("split", "magnitudes")


@with_settings
def calibrate(
    prompts: Annotated[list[str], typer.Argument(help="Typical prompts. Each is sampled once, with no step skipped.", show_default=False)],
    output: Annotated[Path, typer.Option("--output", "-o", help=OUTPUT_HELP, show_default=False)],
    weights: Annotated[str | None, typer.Option(help="A folder of weights for --model, or ORG/NAME on the hub.")] = None,
    arg: FamilyArg = None,
    plugin: FamilyPlugin = None,
    threshold: Annotated[float, typer.Option(min=0, help="The estimated error up to which steps are skipped.")] = 0.06,
    most_in_a_row: Annotated[int, typer.Option(min=1, help="The most steps in a row that are skipped.")] = 2,
    retention: Annotated[
        float, typer.Option(min=0, max=1, help="The fraction of each transformer's steps, from the start, that is never skipped.")
    ] = 0.2,
    as_json: AsJson = False,
    *,
    settings: VideoSettings,
) -> None:
    """Measure the step skipping table (MagCache) of `--acceleration regular`, for a model and a number of steps. Runs in this process."""
    from aiprod.cli.videos.inprocess import plan_for_model
    from aiprod_components.calls import Denoise, Sample
    from aiprod_components.families.base import NO_ACCELERATION
    from aiprod_components.families.magnitudes import format_tables, read_tables
    from aiprod_components.pipelines.features.step_skipping import choose_skips, set_skips

    for name, value in (("threshold", threshold), ("retention", retention)):
        if not math.isfinite(value):
            raise InvalidRequestError(f"--{name} must be a finite number, got {value}; give one such as 0.1", field=name)
    refuse_stdout(output)
    # The output file may already exist with other tables, which are kept. If it exists with any other content,
    # `read_tables` raises an error, so that the file is not overwritten.
    check_output(output)
    existing_tables = read_tables(output) if is_file(output) else ()
    # Calibration needs a plain run: no skipped steps, no draft, and no streaming.
    exact_settings = replace(settings, acceleration=NO_ACCELERATION, draft=None, stream=None)

    @cache
    def make(model: str) -> "Family":
        args = family_args(model, weights, arg or (), plugins=plugin or ())
        return build_family({name: value for name, value in args.items() if name not in IGNORED_ARGS})

    seeded_settings = [replace(exact_settings, seed=(settings.seed or 0) + number) for number in range(len(prompts))]
    plan = partial(plan_for_model, family_factory=make, weights=weights, plugins=plugin_names(arg or (), plugin or ()))
    planned = [plan(prompt, each) for prompt, each in zip(prompts, seeded_settings, strict=True)]
    family = planned[0].family
    make_warning_printer()([warning for each in planned for warning in each.warnings])

    from aiprod_components import calibration  # torch takes seconds to import
    from aiprod_components.local import best_device

    call = cast(Denoise | Sample, calibration.calibrated_step(planned[0].plan, family).call)
    family.pull()
    names = [f"prompt {number}" for number in range(1, len(prompts) + 1)]
    with step_progress([(name, call.stage) for name in names], console=err) as start:
        plans = [each.plan for each in planned]
        measured = calibration.calibrate(plans, family, device=best_device(), watch=lambda number: start(names[number]))
    table = measured.model_copy(update={"threshold": threshold, "most_in_a_row": most_in_a_row, "retention": (retention, retention)})
    others = [each for each in existing_tables if (each.steps, each.is_guided) != (table.steps, table.is_guided)]
    write_file(output, format_tables([*others, table]))
    if len(others) < len(existing_tables):
        err.say(f"{output}: its earlier table for {table.steps} steps is replaced; one table serves text-to-video and image-to-video")
    left_out = set_skips(call, choose_skips(call, family, table)).left_out
    err.say(f"{output}: the table for {table.steps} steps skips {left_out or 'no pass; raise its threshold'}")
    err.say(f"use it with: --arg magnitudes={output.absolute()}")
    print_result(output, {"output": str(output), "table": table.model_dump(mode="json")}, as_json=as_json)
