"""Define the options shared by the commands that plan a GPU layout: `--request`, `--slo` and `--pools`."""

import json
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from aiprod.cli.videos.options import dict_without_repeats
from aiprod_components.errors import InvalidRequestError

MAX_JOBS = 1000  # to learn how long the stages take, these commands read at most this many jobs from a running server
REQUEST_HELP = "A field of the typical request that the layout is sized for, such as size=1280x704. Can be repeated."
TypicalRequestFields = Annotated[list[str] | None, typer.Option("--request", metavar="FIELD=VALUE", help=REQUEST_HELP)]
LATENCY_HELP = "A latency goal to meet, such as p95=60s. Several GPUs then work on one video where that helps."
LatencyGoal = Annotated[str | None, typer.Option("--slo", help=LATENCY_HELP)]
AsPools = Annotated[
    bool,
    typer.Option("--pools", help="Give each stage its own deployment, even if sharing one process would be better."),
]


def typical_request(fields: Sequence[str] | None) -> dict[str, Any]:
    """Return the request body that the FIELD=VALUE pairs of `--request` describe. Raises InvalidRequestError, also for a repeated field."""
    return dict_without_repeats(map(_split, fields or ()), option="--request")


def _split(text: str) -> tuple[str, Any]:
    """Split FIELD=VALUE. The value is parsed as JSON if possible, and otherwise stays a string."""
    name, equals, value = text.partition("=")
    if not equals:
        example = "such as num_inference_steps=4"
        raise InvalidRequestError(f"--request must be FIELD=VALUE, {example}, got {text!r}", field="request")
    try:
        return name, json.loads(value)
    except ValueError:
        return name, value
