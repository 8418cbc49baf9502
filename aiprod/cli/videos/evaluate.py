"""Implement `aiprod evaluate`, which measures the distance between the videos of two folders."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from aiprod.cli.exits import AsJson, print_json, warn
from aiprod.cli.terminal import print_fields
from aiprod.cli.training.data import progress_bar
from aiprod_components.errors import InvalidRequestError
from aiprod_components.hub.catalogue import DEFAULT_PARTS, or_default
from aiprod_components.hub.repositories import fetch_folder

Folder = Annotated[Path, typer.Argument(help="A folder of .mp4, .mov or .webm files.", show_default=False)]
I3D = Annotated[
    Path | None,
    typer.Option("--fvd", help="Measure FVD with this file, i3d_torchscript.pt. It contains code that is run: use a source you trust."),
]
AlexNet = Annotated[Path | None, typer.Option("--lpips", help="Measure LPIPS with this file, torchvision's alexnet-owt-7be5be79.pth.")]
Dino = Annotated[
    str | None,
    typer.Option(metavar="MODEL", help=f"For real footage: a DINOv2 on the hub, a folder, or `default` for {DEFAULT_PARTS['dinov2']}."),
]

# The printed label of each distance, by its field in the result of `compare_videos`. A Fréchet distance compares the
# folders as two distributions, and the paired distances compare video by video. "The reward" is the miniature's reward model.
METRIC_LABELS = {
    "dinov2_frechet": "Fréchet distance of DINOv2's features",
    "dinov2_paired": "cosine distance of DINOv2's features in pairs",
    "frechet": "Fréchet distance of the miniature's latents",
    "paired": "distance of the miniature's latents in pairs",
    "reward_frechet": "Fréchet distance of the reward's features",
    "reward_perceptual": "perceptual distance of the reward's features",
    "fvd": "FVD",
    "lpips": "LPIPS",
}


def evaluate(one: Folder, other: Folder, dinov2: Dino = None, fvd: I3D = None, lpips: AlexNet = None, as_json: AsJson = False) -> None:
    """Measure the distance between the videos of two folders; 0 means equal. Videos are paired in the order of their names.

    The default metrics use the networks of the miniature, the demo model, which know only its coloured shapes.
    For other footage, add --dinov2. --fvd and --lpips add the metrics that papers report.
    """
    for option, file in (("--fvd", fvd), ("--lpips", lpips)):
        if file is not None and not file.is_file():
            raise InvalidRequestError(f"{option} {file} does not exist; name the file of its weights, or leave it out", field=option)
    from aiprod_components.evaluation import compare_videos, pair_up

    pairs = pair_up(one, other)
    folder = None if dinov2 is None else fetch_folder(or_default(dinov2, part="dinov2"))
    with progress_bar("comparing", len(pairs)) as watch:
        found = compare_videos(pairs, i3d=fvd, alexnet=lpips, dinov2=folder, watch=watch)
    if not found.shows_world:  # the videos do not look like the miniature's training data
        way_out = "" if dinov2 else "; add --dinov2 default"
        warn(f"the miniature's networks know only coloured shapes, so their distances say little of these videos{way_out}")
    if as_json:
        print_json(asdict(found))
        return
    distances = {name: getattr(found, field) for field, name in METRIC_LABELS.items()}
    measured = [(name, f"{distance:.4g}") for name, distance in distances.items() if distance is not None]
    print_fields([("pairs", str(found.pairs)), *measured])
