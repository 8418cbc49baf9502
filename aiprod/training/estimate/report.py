"""Format the estimates that a user sees before a pretraining run: a summary, a table of parts, and warnings.

A "part" is one network of the new model, such as the VAE, or one of the five phases in which the denoiser is trained.
"""

import os
import shutil
from collections.abc import Sequence
from math import isnan
from pathlib import Path

from aiprod.capacity.gpus import format_bytes
from aiprod.training.estimate.gpu import TargetDevice
from aiprod.training.estimate.needs import RunNeeds
from aiprod.training.estimate.plan import MIN_EPOCHS, has_enough_training
from aiprod.training.finetune.estimate import format_duration
from aiprod_components.devices.vae_memory import total_bytes

# Columns of the table of parts; "at once" is the micro-batch size.
HEADER = ("part", "steps", "batch", "at once", "memory", "time")


def summary_lines(needs: RunNeeds, target: TargetDevice, parts: Sequence[str]) -> list[tuple[str, str]]:
    """Return the run's settings and needs as (label, text) pairs. `parts` are the parts still to be trained."""
    recipe = needs.recipe
    # The precision, and the names of the memory-saving options that are on.
    settings = [recipe.precision, *(name for name in ("checkpointing", "offloaded") if getattr(recipe, name))]
    budget_text = "" if target.memory_budget is None else f", of {format_bytes(target.memory_budget)} that tensors may take"
    # `needs.steps` has the largest training step of each part, and `peak` is that step's memory in bytes.
    peak = max(step.peak for step in needs.steps.values())
    memory = {"memory": f"{format_bytes(peak)} on the GPU{budget_text}", "RAM": format_bytes(needs.ram_bytes)}
    if target.benchmark_device == "cpu":
        # On a CPU, the tensors are in RAM too, so there is only one figure.
        memory = {"memory": format_bytes(_ram_on_cpu(needs))}
    disk_text = ", ".join(f"{kind} {format_bytes(size)}" for kind, size in needs.disk.items())
    # These figures are shown with the note "(computed)", since they are not measured.
    computed = {
        "epochs": f"{_format_count(needs.epochs)} over {_format_length(needs.amount.seconds)} of clips, by the five phases",
        **memory,
        "disk": f"{format_bytes(sum(needs.disk.values()))}: {disk_text}",
    }
    return [
        ("GPU", f"{target.name}: {', '.join(settings)}; a checkpoint every {format_duration(recipe.save_every_seconds)}"),
        *((name, f"{value} (computed)") for name, value in computed.items()),
        # With `hours`, the estimate is for that much raw video, which still has to be split into clips.
        *([] if recipe.hours is None else [("splitting", _describe_splitting(needs))]),
        *([("host", _describe_host_time(needs, parts))] if parts else []),
        ("time", _describe_time(needs, target, parts)),
    ]


def part_rows(needs: RunNeeds, parts: Sequence[str]) -> list[tuple[str, ...]]:
    """Return one table row for each part, with the columns of `HEADER`."""
    rows = list[tuple[str, ...]]()
    for part in parts:
        settings = needs.recipe.parts[part]
        seconds = needs.seconds_of(part)
        counts = (settings.steps, settings.batch, settings.micro_batch)
        time_text = "-" if isnan(needs.speed) else format_duration(seconds)
        rows.append((part, *map(str, counts), format_bytes(needs.steps[part].peak), time_text))
    return rows


def time_budget_warnings(needs: RunNeeds) -> list[str]:
    """Return a warning if the recipe's time budget allows too little training; otherwise an empty list."""
    if needs.recipe.time is None or has_enough_training(needs):
        return []
    problem = f"see each clip fewer than {MIN_EPOCHS:g} times" if needs.epochs < MIN_EPOCHS else "take few of their default steps"
    return [f"in {needs.recipe.time} the phases {problem}; more time, a smaller size or a smaller --new-model would learn more"]


def machine_warnings(needs: RunNeeds, *, folder: Path) -> list[str]:
    """Return warnings for the RAM and the disk that this machine lacks for a run that begins in `folder`."""
    warnings = list[str]()
    memory = _ram_on_cpu(needs) if needs.recipe.device == "cpu" else needs.ram_bytes
    is_elsewhere = needs.workers > 1 and "RAY_ADDRESS" in os.environ
    if memory > total_bytes() and not is_elsewhere:
        warnings.append(
            f"the run needs about {format_bytes(memory)} of RAM, and this machine has {format_bytes(total_bytes())}; under WSL, "
            "raise `memory` in .wslconfig"
        )
    disk = sum(needs.disk.values())
    free = shutil.disk_usage(next(place for place in (folder.absolute(), *folder.absolute().parents) if place.exists())).free
    if disk > free and not folder.exists():  # a resumed run has already written some of it
        warnings.append(f"the run writes about {format_bytes(disk)}, and {format_bytes(free)} are free; name a --folder on a larger disk")
    return warnings


def _ram_on_cpu(needs: RunNeeds) -> float:
    return needs.ram_bytes + max(step.peak for step in needs.steps.values())


def _describe_splitting(needs: RunNeeds) -> str:
    return (
        f"{format_duration(needs.splitting_seconds)} from 1080p before the run, into {format_bytes(needs.clip_bytes)} of clips (computed)"
    )


def _describe_host_time(needs: RunNeeds, parts: Sequence[str]) -> str:
    time = needs.time_left(parts)
    idle = "" if needs.is_on_cpu or isnan(needs.speed) else f"; the GPU idles for {100 * (1 - time.busy / time.seconds):.0f} % of the run"
    source = "timing some of the clips" if needs.is_timed else "usual clips"
    return f"{format_duration(time.host)} of CPU time read the data, with threads={needs.recipe.threads}{idle} (computed from {source})"


def _describe_time(needs: RunNeeds, target: TargetDevice, parts: Sequence[str]) -> str:
    if isnan(needs.speed):
        return f"not known without the speed of {target.name}; name one, such as card=gtx1070"
    if not parts:
        return "no part is left"
    encoding = f", of which {format_duration(needs.encoding_seconds)} encode the clips" if "simple" in parts else ""
    devices = target.name if target.workers == 1 or needs.is_on_cpu else f"{target.workers} x {target.name} in one machine"
    source = "its data sheet" if target.datasheet else "a short measurement"
    return f"{format_duration(needs.left_seconds(parts))} on {devices}{encoding} (computed from {source})"


def _format_length(seconds: float) -> str:
    return f"{seconds / 3600:.0f} h" if seconds >= 36_000 else format_duration(seconds)


def _format_count(number: float) -> str:
    return f"{number:.0f}" if number >= 10 else f"{number:.2g}"
