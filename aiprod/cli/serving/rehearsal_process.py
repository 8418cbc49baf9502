"""Run a rehearsal in a child process, so that torch and diffusers do not stay loaded in `aiprod serve`.

A rehearsal is a dry run of a video without weights, which gives each stage's time and memory. The child runs this file: it reads a JSON
question from stdin, and prints its findings as JSON.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from tempfile import TemporaryFile
from typing import Any

from aiprod.capacity.gpus import GPUKind
from aiprod.cli.serving.server_setup import child_environment
from aiprod_components.errors import AiprodError

# The values of `subject`, which says what the child computes.
COSTS = "costs"  # each stage's time and memory
REFUSALS = "refusals"  # the reasons why no video at all fits on the GPU
WARNINGS = "warnings"  # the reasons why the default video does not fit

FAILURE = "failure"  # not a subject: the key of the error message in the findings, if the costs cannot be computed


@contextmanager
def start_rehearsal(
    subject: str,
    question: Mapping[str, Any],
    *,
    is_urgent: bool,
) -> Iterator[Callable[[], dict[str, Any]]]:
    """Start the child, and yield a function that waits for its findings. The findings are empty if the child fails.

    `question` has the child's inputs, such as the GPUs and each family's `args` from the serve config.
    If `is_urgent` is false, the child runs at the lowest CPU priority.
    """
    with TemporaryFile("w+") as file:
        json.dump({"subject": subject, "is_urgent": is_urgent, **question}, file)
        file.seek(0)
        child = subprocess.Popen(
            [sys.executable, "-P", "-m", __name__],  # -P: import nothing from the current folder
            env=child_environment() | {"CUDA_VISIBLE_DEVICES": ""},  # the child must not take GPU memory from the stages
            stdin=file,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )

    def findings() -> dict[str, Any]:
        output = child.communicate()[0]
        return json.loads(output.splitlines()[-1]) if child.returncode == 0 and output else {}

    try:
        yield findings
    finally:
        child.kill()
        child.wait()


def typical_requests(models: Sequence[Mapping[str, Any]], request: Mapping[str, Any]) -> list[tuple[dict[str, Any], float]]:
    """Return a (request, relative frequency) pair for each model. All models get `request`, and equally often."""
    return [({"model": args["name"], **request}, 1) for args in models]


def rehearse(question: Mapping[str, Any]) -> dict[str, Any]:
    """Rehearse in this process, and return the findings."""
    return _find_costs(question) if question["subject"] == COSTS else _find_errors(question)


def _find_costs(question: Mapping[str, Any]) -> dict[str, Any]:
    from aiprod.capacity.layouts.rehearsed_costs import rehearse_models
    from aiprod.capacity.pools import pools_of

    pools = pools_of([GPUKind(**each) for each in question["gpus"]])
    try:
        requests = typical_requests(question["families"], question["request"])
        return rehearse_models(question["families"], pools, requests, with_ranks=question.get("with_ranks", False)).model_dump()
    except AiprodError as error:
        return {FAILURE: error.message}


def _find_errors(question: Mapping[str, Any]) -> dict[str, Any]:
    """Return the refusals or the warnings by family. One that cannot be rehearsed is left out."""
    from aiprod.capacity.memory.gpu_loads import find_refusals, find_warnings
    from aiprod.capacity.memory.placed_stages import PlacedStage
    from deployments.config.settings import FamilyArgs

    find = find_refusals if question["subject"] == REFUSALS else find_warnings
    groups = [[PlacedStage(**each) for each in group] for group in question["groups"]]
    gpu = GPUKind(**question["gpu"])
    found: dict[str, list[str]] = {}
    for args in question["families"]:
        if own := [group for group in groups if any(each.family == args["name"] for each in group)]:
            with suppress(AiprodError):
                found[args["name"]] = list(find(FamilyArgs.model_validate(args).make(), own, gpu))
    return found


if __name__ == "__main__":
    question = json.load(sys.stdin)
    if not question["is_urgent"] and hasattr(os, "nice"):  # not on Windows
        os.nice(19)  # the stages start meanwhile
    sys.stdout.write(f"\n{json.dumps(rehearse(question))}\n")
