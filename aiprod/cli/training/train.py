"""Implement `aiprod train`, which plans and trains a LoRA or a whole model on the user's clips.

A recipe is the settings of a run. For a run on clips, the command builds the recipe from its options and KEY=VALUE arguments.
Given a recipe file (.yaml) instead of clips, the command trains the networks of the miniature, the small demo model.
"""

import shlex
import subprocess
import sys
from collections import Counter
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
import yaml

from aiprod.cli.encoding_option import Encoding
from aiprod.cli.exits import AsJson, err, json_result, print_result, warn
from aiprod.cli.interrupts import interruptible
from aiprod.cli.models.named_models import family_args, names_weights
from aiprod.cli.terminal import print_fields
from aiprod.cli.training.data import together
from aiprod.cli.training.new_model import train_new_model
from aiprod.cli.training.supervision import supervised
from aiprod.cli.training.workers import train_on
from aiprod.cli.videos.outputs import refuse_stdout
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.presence import is_file

if TYPE_CHECKING:
    from aiprod.training.finetune.dataset import Watcher
    from aiprod.training.finetune.planner import Run

SHOWN_CAPTIONS = 5  # sample captions printed with the plan
REAL_MODEL = "wan2.2-5b"  # suggested instead of the miniature: the newest Wan that one consumer GPU can train at full size
RECIPE_SUFFIXES = (".yaml", ".yml")  # the file extensions of recipes, and of curricula (runs with several phases)

Source = Annotated[
    Path | None,
    typer.Argument(
        metavar="CLIPS",
        help="A folder or table of clips to train on. It may also be the folder of a run to resume, a curriculum of several phases "
        "(.yaml), or a recipe (.yaml) for the miniature's own networks.",
        show_default=False,
    ),
]
Settings = Annotated[
    list[str] | None,
    typer.Argument(metavar="KEY=VALUE", help="Any other field of the recipe, such as rank=64 given.first_frame=0.", show_default=False),
]


def train(
    source: Source = None,
    settings: Settings = None,
    model: Annotated[
        str | None,
        typer.Option(
            help="The model to train for: miniature, aiprod, ltx2, or a Wan model. Give a Wan model by its short name (such as "
            "wan2.2-5b), its name on the hub, or its folder. [default: miniature]"
        ),
    ] = None,
    weights: Annotated[
        str | None, typer.Option(help="The folder of weights for --model. With --new-model: a finished model to start from.")
    ] = None,
    trigger: Annotated[str | None, typer.Option(help="A new word for what the clips show. It also names the LoRA.")] = None,
    control: Annotated[
        str | None,
        typer.Option(
            help="Train a LoRA that follows a reference video. The value says what the LoRA sees of that video: canny (its edges), "
            "detail (a blurred copy) or video (all of it)."
        ),
    ] = None,
    full: Annotated[bool, typer.Option("--full", help="Train all weights instead of a LoRA.")] = False,
    from_lora: Annotated[
        list[str] | None,
        typer.Option(
            help="Begin with this LoRA: a file, or a name that the model serves. Repeat the option for a pair of high-noise and "
            "low-noise LoRAs."
        ),
    ] = None,
    steps: Annotated[
        int | None, typer.Option(help="The steps of the whole run, or of each part of a new model. [default: by the number of clips]")
    ] = None,
    caption: Annotated[str | None, typer.Option(help="The caption of all clips that have none.")] = None,
    encoding: Encoding = None,
    prompt: Annotated[list[str] | None, typer.Option(help="What the samples show. Can be repeated. [default: captions of clips]")] = None,
    folder: Annotated[Path | None, typer.Option(help="The folder of the run. [default: runs/NAME]")] = None,
    workers: Annotated[
        int, typer.Option(min=1, help="Processes that train together, each on a GPU of its own. A run may go on with another number.")
    ] = 1,
    only_plan: Annotated[bool, typer.Option("--plan", help="Show what would be trained, and end.")] = False,
    output: Annotated[
        Path | None, typer.Option(help="The folder of a new model. With a recipe (.yaml): the weights to change, by default a copy.")
    ] = None,
    new_model: Annotated[
        str | None, typer.Option(metavar="SIZE", help="Train a whole model of AIPROD v2 from nothing: tiny, small or specified.")
    ] = None,
    part: Annotated[
        list[str] | None, typer.Option(help="Train only this part of a new model, such as vae, denoiser or refiner. Can be repeated.")
    ] = None,
    anew: Annotated[bool, typer.Option("--anew", help="Begin each --part again. What was trained of it is set aside.")] = False,
    take_name: Annotated[
        bool, typer.Option("--take-name", help="Serve this run's LoRA under its name, also if the LoRA of another run has that name.")
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Train a LoRA or a whole model on clips of your own. A run that was stopped goes on with the same command."""
    if source is None:
        raise InvalidRequestError("name a folder of clips, such as: aiprod train clips/ --trigger zorb", field="clips")
    refuse_stdout(output)
    if new_model is not None or part or anew or _is_model_run(source):
        for_loras = {"model": model, "trigger": trigger, "control": control, "full": full, "from-lora": from_lora}
        for_loras["take-name"] = take_name
        if other := next((name for name, value in for_loras.items() if value), None):
            raise InvalidRequestError(f"--{other} is not for a new model; leave it out", field=other)
        paths = {"output": output and str(output), "weights": weights}
        options = {"new_model": new_model, **paths, "steps": steps, "caption": caption, "encoding": encoding, "prompts": prompt}
        overrides = {name: value for name, value in options.items() if value is not None}
        for setting in settings or []:
            _add(overrides, setting)
        with json_result(as_json) as record:
            run = train_new_model(source, overrides, parts=part or [], anew=anew, folder=folder, workers=workers, only_plan=only_plan)
            record["runs"] = [run]
        return
    has_phases = source.suffix in RECIPE_SUFFIXES and isinstance(content := read_yaml(source).content, dict) and "phases" in content
    if source.suffix in RECIPE_SUFFIXES and not has_phases:
        if steps is not None:
            raise InvalidRequestError(f"--steps is for clips, and {source} is a recipe; write schedule.steps={steps}", field="steps")
        for_clips = {"model": model, "weights": weights, "trigger": trigger, "control": control, "full": full, "from-lora": from_lora}
        for_clips |= {"caption": caption, "prompt": prompt, "workers": workers > 1, "plan": only_plan, "take-name": take_name}
        for_clips["encoding"] = encoding
        if other := next((name for name, value in for_clips.items() if value), None):
            raise InvalidRequestError(f"--{other} is for clips, and {source} is a recipe; leave it out", field=other)
        folders = [part for name, path in (("--folder", folder), ("--output", output)) if path for part in (name, str(path))]
        command = [sys.executable, "-P", "-m", "aiprod.training.miniature", str(source), *folders, *(settings or [])]
        with interruptible():  # or SIGTERM would leave the child training
            if code := subprocess.run(command, check=False).returncode:
                raise typer.Exit(code)
        _tell_recipes_end(folder or Path("runs", source.stem), output, as_json=as_json)
        return
    if output is not None:
        raise InvalidRequestError("--output is for --new-model; name the folder of a LoRA or of --full with --folder", field="output")
    if full and take_name:
        raise InvalidRequestError("--full trains no LoRA that could take a name; leave --take-name out", field="take_name")
    if full and control:
        raise InvalidRequestError("--full trains no LoRA, and --control needs one; leave one of them out", field="control")
    options = {"model": model, "weights": weights, "trigger": trigger, "caption": caption, "from_lora": from_lora, "steps": steps}
    overrides = _given(options | {"encoding": encoding})
    if control:
        overrides |= {"kind": "control", "reference": {"control": control}}
    if full:
        overrides["kind"] = "full"
    if prompt:
        overrides["samples"] = {"prompts": prompt}
    for setting in settings or []:
        _add(overrides, setting)
    with json_result(as_json) as record:
        if take_name and not overrides and not only_plan and (moved := _move_name(source)):
            record["runs"] = [moved]
            return
        record["runs"] = _carry_out(
            source, overrides, has_phases=has_phases, folder=folder, workers=workers, only_plan=only_plan, take_name=take_name
        )


def _move_name(source: Path) -> dict[str, Any] | None:
    """Serve a finished run's LoRA under its name, which needs no clips. Return the run's record, or None if there is no such run."""
    from aiprod.training.engine.starts import is_run
    from aiprod.training.finetune.recipe import has_ended, lora_files, open_family, read_tuning_recipe
    from aiprod.training.finetune.served_names import register_loras

    if not is_run(source):
        return None
    recipe = read_tuning_recipe(source)
    if recipe.kind == "full":
        raise InvalidRequestError(f"{source} trains no LoRA that could take a name; leave --take-name out", field="take_name")
    family = open_family(recipe)
    if not has_ended(recipe, family, folder=source):
        return None
    register_loras(recipe, family, folder=source, take_over_name=True)
    err.say(f"servers now answer {recipe.name} with the LoRA of {source}")
    results = [str(file) for file in lora_files(recipe, family, folder=source)]
    print_fields(("result", each) for each in results)
    return {"folder": str(source), "results": results, "served": True, "recipe": recipe.model_dump(mode="json")}


def _is_model_run(source: Path) -> bool:
    if not is_file(source / "recipe.yaml"):  # without loading torch
        return False
    from aiprod.training.pretrain.planner import is_model_run

    return is_model_run(source)


def _given(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that were given. A model's folder or name on the hub gets the name under which `aiprod serve` offers it."""
    model = options["model"]
    if model is not None and options["weights"] is None and names_weights(model):
        named = family_args(model, None)
        options = options | {"model": named["name"], "weights": named.get("weights")}
    return {name: value for name, value in options.items() if value is not None}


def _carry_out(
    source: Path, overrides: dict[str, Any], *, has_phases: bool, folder: Path | None, workers: int, only_plan: bool, take_name: bool
) -> list[dict[str, Any]]:
    """Plan and train each phase, and return their records."""
    with err.status("loading"):
        from aiprod.training.finetune.phases import plan_phases
        from aiprod.training.finetune.planner import plan_run
        from aiprod.training.finetune.run import as_training, result_path
        from aiprod.training.finetune.served_names import register_loras
    records: list[dict[str, Any]] = []

    def plan_and_train(watcher: "Watcher") -> None:
        options: dict[str, Any] = {"folder": folder, "watcher": watcher, "workers": workers}
        for run in plan_phases(source, overrides, **options) if has_phases else [plan_run(source, overrides, **options)]:
            _show(run)
            results: list[Path] = []
            is_served = False
            if not only_plan:
                train_on(workers, as_training(run), watcher)
                is_lora = run.recipe.kind != "full"
                holder = register_loras(run.recipe, run.family, folder=run.folder, take_over_name=take_name) if is_lora else None
                is_served = is_lora and holder is None
                _print_outcome(run, result_path(run), holder=holder)
                results = [run.folder] if run.recipe.kind == "full" else list(run.results)
                print_fields(("result", str(each)) for each in results)
            records.append(_describe(run, results) | {"served": is_served})

    supervised(plan_and_train)
    return records


def _describe(run: "Run", results: list[Path]) -> dict[str, Any]:
    return {
        "folder": str(run.folder),
        "results": list(map(str, results)),
        "clips": {"given": len(run.clips), "used": len(run.used)},
        "needs": {"memory_gb": run.needs.memory / 1e9, "seconds": run.needs.seconds},
        "recipe": run.recipe.model_dump(mode="json"),
    }


def _tell_recipes_end(folder: Path, output: Path | None, *, as_json: bool) -> None:
    from aiprod.training.recipe_runs import DEFAULT_OUTPUT

    weights = str(output or DEFAULT_OUTPUT)
    print_result(f"result {weights}", {"runs": [{"folder": str(folder), "results": [weights]}]}, as_json=as_json)


def _print_outcome(run: "Run", result: Path, *, holder: Path | None) -> None:
    """Say how to use the result. `holder` is the other run or file that is already served under the LoRA's name, if any."""
    from aiprod.training.finetune.model_card import options_for
    from aiprod.training.finetune.report import report_path

    recipe = run.recipe
    spoken = shlex.quote(run.used[0].row.caption)
    made = f"{result} is" if len(run.results) == 1 else f"{' and '.join(map(str, run.results))} are"
    err.say(f"{made} ready; {report_path(run.folder)} shows the {'samples' if recipe.samples.count else 'loss'}")
    if holder is not None:
        folder = shlex.quote(str(run.folder))
        weights = f" --weights {shlex.quote(recipe.weights)}" if recipe.weights else ""
        warn(f"servers still answer {recipe.name} with {holder}; to give this run the name: aiprod train {folder} --take-name")
        err.say(f"try it without a server: aiprod generate {spoken} {options_for(recipe, run.family)}{weights} --arg loras={folder}")
    elif recipe.kind == "lora":
        err.say(f"running servers know it already: aiprod generate {spoken} {options_for(recipe, run.family)}")
        if recipe.weights is not None:
            err.say(f"without a server, add: --weights {shlex.quote(str(recipe.weights))}")


def _add(overrides: dict[str, Any], setting: str) -> None:
    """Parse one KEY=VALUE setting into `overrides`. Dots in the key nest, and the value is YAML."""
    key, equals, value = setting.partition("=")
    *parents, leaf = key.split(".")
    if not equals or not all(key.split(".")):
        raise InvalidRequestError(f"{setting!r} sets nothing; write KEY=VALUE, such as rank=64", field=key)
    for parent in parents:
        if not isinstance(overrides.setdefault(parent, {}), dict):
            raise InvalidRequestError(f"{setting!r} sets a part of {parent}, which is {overrides[parent]!r}; leave one out", field=key)
        overrides = overrides[parent]
    try:
        overrides[leaf] = yaml.safe_load(value)
    except yaml.YAMLError as error:
        raise InvalidRequestError(f"{setting!r} has no value that can be read; close its brackets and quotes", field=key) from error


def _show(run: "Run") -> None:
    """Print the plan: what is trained, on which clips, and what that takes."""
    from aiprod.training.finetune.estimate import format_duration

    recipe = run.recipe
    sizes = Counter(
        f"{clip.bucket.width}x{clip.bucket.height}, {_count(clip.bucket.num_frames, 'frame')}" for clip in run.used if clip.bucket
    )
    of_step = recipe.batch * recipe.accumulation
    laps = recipe.steps * of_step / len(run.used)
    seen = f"each is seen about {_count(round(laps), 'time')}" if laps >= 1 else "not all are seen"
    trained = "all weights" if recipe.kind == "full" else f"a LoRA of rank {recipe.rank} in {', '.join(recipe.layers)}"
    noises = " and then ".join(f"for {expert.noise} noise" for expert in run.experts if expert.noise)
    ways = {f"weights in {recipe.stored_as}": recipe.stored_as, "offloaded": recipe.offloaded, "sharded": recipe.sharded}
    memory = f"{run.needs.memory / 1e9:.1f} GB" if run.needs.memory >= 1e9 else f"{ceil(run.needs.memory / 1e6)} MB"
    size_counts = "; ".join(f"{size}: {count}" for size, count in sizes.most_common(4))
    for_noises = f" {noises}" if noises else ""
    facts = [
        ("clips", f"{len(run.used)} of {len(run.clips)}; {size_counts}"),
        *(("left out", line) for line in together({clip.row.name: clip.reason for clip in run.clips if clip.bucket is None})),
        *([("audio", f"of {sum(clip.with_audio for clip in run.used)} of {_count(len(run.used), 'clip')}")] if recipe.sound else []),
        ("trained", f"{trained}, for {recipe.model}"),
        *(("begins with", lora) for lora in recipe.from_lora),
        ("steps", f"{recipe.steps} with {_count(of_step, 'clip')}{for_noises}, so {seen}"),
        ("memory", ", ".join([f"about {memory} on {recipe.device}", *(way for way, is_chosen in ways.items() if is_chosen)])),
        ("time", f"about {format_duration(run.needs.seconds)}, samples not counted, on {run.needs.device_name}"),
        ("folder", str(run.folder)),
    ]
    facts += [("caption", caption) for clip in run.used for caption in clip.row.captions][:SHOWN_CAPTIONS]
    print_fields(facts)
    for warning in run.warnings_of_clips:
        warn(f"warning: {warning}")
    if warning := run.warning:
        words = {"--trigger": recipe.trigger, "--caption": recipe.caption, "--encoding": recipe.encoding, "--model": REAL_MODEL}
        command = ["aiprod", "train", recipe.data, *(part for option, value in words.items() if value for part in (option, value))]
        apart = ["--folder", f"{run.folder}-{REAL_MODEL}"]  # this run's folder may be taken by then
        warn(f"warning: {warning}. Train a real model, on a GPU: {shlex.join(command + apart)}")


def _count(number: int, thing: str) -> str:
    return f"{number} {thing}{'' if number == 1 else 's'}"
