"""`aiprod fit`: say what a video needs of a GPU, without a GPU and without weights"""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod_capacity.cards import CardKind, find_card, format_bytes
from aiprod_cli.exits import AsJson, err, print_json
from aiprod_cli.named_models import family_args
from aiprod_cli.outputs import check_output
from aiprod_cli.terminal import Terminal, make_table
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import AiprodError, InvalidRequestError

if TYPE_CHECKING:  # torch takes seconds to import
    from aiprod_capacity.rehearsal import StageNeeds
    from aiprod_components.families.base import Family

PROMPT = "waves break on black rocks"
# Pipelines that cannot be planned from a prompt alone -> what they need besides.
WITH_MEDIA = {
    "keyframe_interpolation": "pictures",
    "audio_to_video": "a sound",
    **dict.fromkeys(("ic_lora", "retake", "optical_flow"), "a video"),
}


def fit(
    model: Annotated[str, typer.Argument(help="A family, FAMILY/PIPELINE, a short name, or ORG/NAME on the hub.", show_default=False)],
    card: Annotated[str, typer.Option(help="A GPU, such as H100, or its memory, such as 80GB.")] = "80GB",
    size: Annotated[str | None, typer.Option(metavar="WxH", help="Size in pixels. [default: the model's]")] = None,
    num_frames: Annotated[int | None, typer.Option("--frames", help="Length in frames. [default: the model's]")] = None,
    steps: Annotated[int | None, typer.Option("--steps", help="Denoising steps of the first stage. [default: the model's]")] = None,
    weights: Annotated[str | None, typer.Option(help="The folder of weights, or ORG/NAME, of which only configs are read.")] = None,
    save: Annotated[Path | None, typer.Option(help="Write a serve config for the GPUs of this machine, or for --count of --card.")] = None,
    count: Annotated[int, typer.Option(min=1, help="How many cards --save plans for where this machine has none.")] = 1,
    as_json: AsJson = False,
) -> None:
    """Show what each stage of a video needs of a GPU. Exit code 1: one does not fit on the card."""
    model, weights = _name_and_weights(model, weights)
    if save is not None:
        check_output(save)
        if weights is None and not model.startswith("miniature"):
            raise InvalidRequestError("--save needs the folder of weights that will be served; name it with --weights", field="weights")
    kind, pipeline = find_card(card), model.partition("/")[2]
    if pipeline in WITH_MEDIA:
        way_out = "name one that begins with text, such as distilled"
        raise InvalidRequestError(f"pipeline {pipeline} needs {WITH_MEDIA[pipeline]}, and a rehearsal has none; {way_out}", field="model")
    settings = VideoSettings(model=model, size=size, num_frames=num_frames, num_inference_steps=steps, seed=0)
    with err.status("rehearsing without weights"):
        from aiprod_capacity.fit import describe
        from aiprod_capacity.fit import fit as fit_stages
        from aiprod_capacity.rehearsal import Rehearsal
        from aiprod_cli.inprocess import understand

        family = _family(model, weights)
        if family.required_fields:
            raise InvalidRequestError(
                f"model {model} makes videos from pictures, and a rehearsal has none; name its version for text", field="model"
            )
        asked = understand(PROMPT, settings, family=family)
        rehearsal = Rehearsal(family, asked.plan)
        fits = fit_stages(rehearsal, family, kind)
    lacking = [each.stage for each in fits if not each.fits]
    report: dict[str, Any] = {
        "family": family.title,
        "pipeline": asked.request.pipeline,
        "video": asked.request.video.describe() if asked.request.has_pictures else "sound alone",
        "card": {"name": kind.name, "memory_gb": kind.memory_gb},
        "stages": describe(fits, kind),
    }
    try:
        if save is not None:
            report["saved"] = _save(family.name, weights, rehearsal.stages, card=kind, count=count, path=save)
    finally:  # the needs say why there is no config
        if as_json:
            print_json(report)
        else:
            _print(report)
    if lacking:
        raise AiprodError(f"{kind.name} is too small for {', '.join(lacking)}")


def _name_and_weights(model: str, weights: str | None) -> tuple[str, str | None]:
    """Return FAMILY or FAMILY/PIPELINE, and its weights. Of a model on the hub only the configs are fetched."""
    from aiprod_components.architectures import FAMILIES
    from aiprod_components.pipelines import PIPELINES

    name, slash, pipeline = model.rpartition("/")
    if not slash or not (weights or name in FAMILIES or pipeline in PIPELINES):
        name, slash, pipeline = model, "", ""
    args = family_args(name, weights)
    return f"{args['name']}{slash}{pipeline}", args.get("weights")


def _family(model: str, weights: str | None) -> "Family":
    """Make the family. Without a folder it is a published one that has the pipeline."""
    from aiprod_cli.inprocess import family_named
    from aiprod_components.architectures import FAMILIES, make_family

    name, _, pipeline = model.partition("/")
    if weights is not None:
        return make_family(name, weights=weights)
    if name not in FAMILIES:
        way_out = "name one of `aiprod models`, or a folder with --weights; a model on another server needs no GPU here"
        raise InvalidRequestError(f"model {name} is none of {', '.join(FAMILIES)}; {way_out}", field="model")
    return family_named(name, hint=pipeline)


def _save(model: str, weights: str | None, needs: "dict[str, StageNeeds]", *, card: CardKind, count: int, path: Path) -> str:
    """Write a config for the cards of this machine or, where it has none, for `count` of this kind."""
    from aiprod_cli.made_config import find_cards, make_config

    cards = find_cards() or [card] * count
    sizes = {stage: each.weights for stage, each in needs.items()}
    working = {stage: each.peak - each.weights for stage, each in needs.items()}
    made = make_config(model, weights, cards, sizes=sizes, working=working)
    made.write(path)
    return made.summary


def _print(report: dict[str, Any]) -> None:
    card = report["card"]
    numbers = ("weights", "at most", "work", "time")
    rows = (
        (
            stage["stage"],
            format_bytes(1e9 * stage["weights_gb"]),
            format_bytes(1e9 * stage["peak_gb"]),
            f"{_count(stage['tflop'])} TFLOP",
            "" if stage["seconds"] is None else f"{stage['seconds']:.2f} s",
            ", ".join(stage["cards"]) or "no card alone",
        )
        for stage in report["stages"]
    )
    console = Terminal()
    console.print(make_table(("stage", *numbers, "fits on"), rows, numbers=numbers))
    for stage in report["stages"]:
        if not stage["fits"]:
            ways = "; ".join(stage["ways_out"]) or "nothing helps; ask for a smaller video"
            console.say(f"{stage['stage']} does not fit on {card['name']}: {ways}")
    console.say(f"{report['family']}; {report['pipeline']}, {report['video']}")
    if report["stages"][0]["seconds"] is not None:
        console.say(f"times are computed from the data sheet of {card['name']}, not measured")
    if "saved" in report:
        console.say(f"written: {report['saved']}")


def _count(amount: float) -> str:
    """Write three digits of an amount, and all of one that has more before its point."""
    return f"{amount:,.0f}" if amount >= 100 else f"{amount:.3g}"
