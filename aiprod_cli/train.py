"""`aiprod train`: clips -> a plan -> a LoRA, or a recipe of the miniature's own networks -> their weights"""

import os
import shlex
import subprocess
import sys
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
import yaml

from aiprod_cli.data import counted
from aiprod_cli.exits import err
from aiprod_cli.local_server import interruptible, own_cluster
from aiprod_cli.terminal import print_facts
from aiprod_components.errors import InvalidRequestError
from aiprod_components.text_files import read_yaml

if TYPE_CHECKING:
    from aiprod_components.training.tuning.planning import Run

SHOWN_CAPTIONS = 5
RECIPES = (".yaml", ".yml")

Source = Annotated[
    Path | None,
    typer.Argument(
        metavar="CLIPS",
        help="A folder or table of clips; the folder of a run, which goes on; a curriculum of several phases (.yaml); or a recipe (.yaml) "
        "of the miniature's own networks.",
        show_default=False,
    ),
]
Settings = Annotated[
    list[str] | None,
    typer.Argument(metavar="KEY=VALUE", help="Any other field of the recipe, such as rank=64 given.first_frame=0.", show_default=False),
]


class OnTerminal:
    """Shows a run on stderr."""

    counted = staticmethod(counted)

    def say(self, text: str) -> None:
        err.say(text)


def train(
    source: Source = None,
    settings: Settings = None,
    model: Annotated[
        str | None, typer.Option(help="The model family to train for: miniature, aiprod or ltx2. [default: miniature]")
    ] = None,
    weights: Annotated[str | None, typer.Option(help="The folder of weights for --model.")] = None,
    trigger: Annotated[str | None, typer.Option(help="A new word for what the clips show. It also names the LoRA.")] = None,
    control: Annotated[
        str | None,
        typer.Option(help="Train a LoRA that follows a reference video, seen through this control: canny, detail, or video as it is."),
    ] = None,
    full: Annotated[bool, typer.Option("--full", help="Train all weights instead of a LoRA.")] = False,
    caption: Annotated[str | None, typer.Option(help="The caption of all clips that have none.")] = None,
    prompt: Annotated[list[str] | None, typer.Option(help="What the samples show. Can be repeated. [default: captions of clips]")] = None,
    folder: Annotated[Path | None, typer.Option(help="The folder of the run. [default: runs/NAME]")] = None,
    workers: Annotated[
        int, typer.Option(min=1, help="Processes that train together, each on a GPU of its own. A run may go on with another number.")
    ] = 1,
    only_plan: Annotated[bool, typer.Option("--plan", help="Show what would be trained, and end.")] = False,
    output: Annotated[Path | None, typer.Option(help="With a recipe (.yaml): the folder where weights are read and written.")] = None,
) -> None:
    """Train a LoRA on clips of your own. A run that was stopped goes on with the same command."""
    if source is None:
        raise InvalidRequestError("name a folder of clips, such as: aiprod train clips/ --trigger zorb", field="clips")
    has_phases = source.suffix in RECIPES and isinstance(content := read_yaml(source).content, dict) and "phases" in content
    if source.suffix in RECIPES and not has_phases:
        places = [part for name, place in (("--folder", folder), ("--output", output)) if place for part in (name, str(place))]
        command = [sys.executable, "-m", "aiprod_components.training", str(source), *places, *(settings or [])]
        raise typer.Exit(subprocess.run(command, check=False).returncode)
    if full and control:
        raise InvalidRequestError("--full trains no LoRA, and --control needs one; leave one of them out", field="control")
    options = {"model": model, "weights": weights, "trigger": trigger, "caption": caption}
    wishes: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
    if control:
        wishes |= {"kind": "control", "reference": {"control": control}}
    if full:
        wishes["kind"] = "full"
    if prompt:
        wishes["samples"] = {"prompts": prompt}
    for setting in settings or []:
        _add(wishes, setting)
    with err.status("loading"):
        from aiprod_components.training.tuning.phases import plan_phases
        from aiprod_components.training.tuning.planning import plan_run
        from aiprod_components.training.tuning.run import carry_out, claim_run
    if workers > 1:
        if "RAY_ADDRESS" not in os.environ:
            os.environ.update(own_cluster())  # before Ray is imported
        from deployments.training import carry_out_together

        carry_out = partial(carry_out_together, workers=workers)
    place: dict[str, Any] = {"folder": folder, "watcher": OnTerminal(), "workers": workers}
    with interruptible():
        for run in plan_phases(source, wishes, **place) if has_phases else [plan_run(source, wishes, **place)]:
            _show(run)
            if not only_plan:
                with claim_run(run.folder):
                    _tell_end(run, carry_out(run, watcher=OnTerminal()))


def _tell_end(run: "Run", result: Path) -> None:
    err.say(f"{result} is ready; {run.folder / 'report.html'} shows the samples")
    recipe, spoken = run.recipe, shlex.quote(run.used[0].row.caption)
    if recipe.kind == "lora":
        err.say(f"running servers know it already: aiprod generate {spoken} --lora {recipe.name} --model {recipe.model}")


def _add(wishes: dict[str, Any], setting: str) -> None:
    place, equals, value = setting.partition("=")
    *parents, leaf = place.split(".")
    if not equals or not all(place.split(".")):
        raise InvalidRequestError(f"{setting!r} sets nothing; write KEY=VALUE, such as rank=64", field=place)
    for parent in parents:
        if not isinstance(wishes.setdefault(parent, {}), dict):
            raise InvalidRequestError(f"{setting!r} sets a part of {parent}, which is {wishes[parent]!r}; leave one out", field=place)
        wishes = wishes[parent]
    try:
        wishes[leaf] = yaml.safe_load(value)
    except yaml.YAMLError as error:
        raise InvalidRequestError(f"{setting!r} has no value that can be read; close its brackets and quotes", field=place) from error


def _show(run: "Run") -> None:
    """Print the plan: what is trained, on which clips, and what that takes."""
    recipe = run.recipe
    sizes = Counter(f"{clip.bucket.width}x{clip.bucket.height}, {clip.bucket.num_frames} frames" for clip in run.used if clip.bucket)
    laps = recipe.steps * recipe.batch / len(run.used)
    trained = "all weights" if recipe.kind == "full" else f"a LoRA of rank {recipe.rank} in {', '.join(recipe.layers)}"
    facts = [
        ("clips", f"{len(run.used)} of {len(run.clips)}; {'; '.join(f'{size}: {count}' for size, count in sizes.most_common(4))}"),
        *(("left out", f"{clip.row.name}: {clip.reason}") for clip in run.clips if clip.bucket is None),
        *([("sound", f"of {sum(clip.with_sound for clip in run.used)} of {len(run.used)} clips")] if recipe.sound else []),
        ("trained", f"{trained}, for {recipe.model}"),
        ("steps", f"{recipe.steps} with {recipe.batch} clips, so each is seen about {laps:.0f} times"),
        ("memory", f"about {run.needs.memory / 1e9:.1f} GB on {recipe.device}"),
        ("time", f"about {_duration(run.needs.seconds)}, samples not counted"),
        ("folder", str(run.folder)),
    ]
    facts += [("caption", clip.row.caption) for clip in run.used[:SHOWN_CAPTIONS]]
    print_facts(facts)


def _duration(seconds: float) -> str:
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
