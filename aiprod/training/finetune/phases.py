"""Plan a curriculum: a series of fine-tuning runs (phases), each of which starts from the weights of the one before."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import torch
from pydantic import Field

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.export import TUNED_NETWORK
from aiprod.training.finetune.planner import Run, plan_run
from aiprod.training.finetune.recipe import Name
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import sync
from aiprod_components.files.written_values import Strict, read_model
from aiprod_components.models.checkpoint import save_model

# If the model has no denoiser weights, a randomly initialized denoiser is saved in this subfolder for the first phase.
INITIAL_WEIGHTS_FOLDER = "0-beginning"


class Phase(Strict, extra="allow"):
    """Configures one phase. It may set any field of a fine-tuning recipe."""

    name: Name
    data: str  # the phase's folder or table of clips


class Curriculum(Strict, extra="allow"):
    """Holds the list of phases, and the recipe fields that all phases share. The last phase's result gets the curriculum's name."""

    name: Name
    model: str
    weights: str | None = None
    phases: list[Phase] = Field(min_length=1)


def plan_phases(file: Path, user_settings: Mapping[str, Any], *, folder: Path | None, watcher: Watcher, workers: int = 1) -> Iterator[Run]:
    """Yield the planned run of each unfinished phase. The caller must train each run before it asks for the next.

    `file` is the curriculum's YAML. `user_settings` are recipe fields that the user gave, and override those of all phases.
    """
    curriculum = read_model(file, Curriculum)
    curriculum = curriculum.model_copy(update={name: user_settings[name] for name in ("model", "weights") if name in user_settings})
    folder = folder or Path("runs") / curriculum.name
    common = curriculum.model_dump(exclude={"phases"}, exclude_none=True)
    denoiser = _create_random_denoiser(curriculum, folder)  # the folder that the next phase starts from; None: the model's own weights
    for number, phase in enumerate(curriculum.phases, 1):
        overrides = {**phase.model_dump(exclude={"name", "data"}), **user_settings}
        overrides["name"] = curriculum.name if number == len(curriculum.phases) else phase.name
        if denoiser is not None:
            overrides["denoiser"] = str(denoiser)
        subfolder = folder / f"{number}-{phase.name}"
        # With `extends=False`, a phase that has begun is resumed, but its number of steps cannot be raised.
        run = plan_run(Path(phase.data), common | overrides, folder=subfolder, watcher=watcher, workers=workers, extends=False)
        if run.has_ended:
            watcher.say(f"phase {phase.name} has ended before")
        else:
            yield run
        if run.recipe.kind == "full" and run.has_ended:
            denoiser = subfolder


def _create_random_denoiser(curriculum: Curriculum, folder: Path) -> Path | None:
    """Create a randomly initialized denoiser, and return its folder. Return None if the model already has a denoiser."""
    family = make_family(curriculum.model, weights=curriculum.weights)
    subfolder = folder / INITIAL_WEIGHTS_FOLDER
    hooks = hooks_of(family)
    if family.has(TUNED_NETWORK):
        return None
    if not exists(family.file_of(TUNED_NETWORK, subfolder)):
        with torch.random.fork_rng():
            torch.manual_seed(0)
            network = hooks.untrained(family)
        if network is None:
            raise InvalidRequestError(f"{curriculum.weights} has no denoiser, and {family.name} cannot begin without one", field="weights")
        subfolder.mkdir(parents=True, exist_ok=True)
        save_model(network, subfolder / TUNED_NETWORK)
        sync(*subfolder.iterdir(), subfolder)
    return subfolder
