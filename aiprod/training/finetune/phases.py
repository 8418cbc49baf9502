"""Plan a curriculum: a series of fine-tuning runs (phases), each of which starts from the weights of the one before."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import torch
from pydantic import Field

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.export import COMPONENT
from aiprod.training.finetune.planner import Run, plan_run
from aiprod.training.finetune.recipe import Name
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import sync
from aiprod_components.files.written_values import Strict, read_model
from aiprod_components.models.checkpoint import save_model

BEGINNING = "0-beginning"  # folder of the randomly initialized denoiser, if the model has none


class Phase(Strict, extra="allow"):
    """Configures one phase. It may set any field of a fine-tuning recipe."""

    name: Name
    data: str


class Curriculum(Strict, extra="allow"):
    """Holds the fields that all phases share, and the phases. The last phase's result gets the curriculum's name."""

    name: Name
    model: str
    weights: str | None = None
    phases: list[Phase] = Field(min_length=1)


def plan_phases(file: Path, wishes: Mapping[str, Any], *, folder: Path | None, watcher: Watcher, workers: int = 1) -> Iterator[Run]:
    """Plan the phases one after the other: the next one is planned when the run before has ended. Finished ones are left out.

    `wishes` are fields of the recipe that replace those of all phases.
    """
    curriculum = read_model(file, Curriculum)
    curriculum = curriculum.model_copy(update={name: wishes[name] for name in ("model", "weights") if name in wishes})
    folder = folder or Path("runs") / curriculum.name
    common = curriculum.model_dump(exclude={"phases"}, exclude_none=True)
    denoiser = _begin_anew(curriculum, folder)
    for number, phase in enumerate(curriculum.phases, 1):
        own = {**phase.model_dump(exclude={"name", "data"}), **wishes}
        own["name"] = curriculum.name if number == len(curriculum.phases) else phase.name
        if denoiser is not None:
            own["denoiser"] = str(denoiser)
        place = folder / f"{number}-{phase.name}"
        run = plan_run(Path(phase.data), common | own, folder=place, watcher=watcher, workers=workers, extends=False)
        if run.has_ended:
            watcher.say(f"phase {phase.name} has ended before")
        else:
            yield run
        if run.recipe.kind == "full" and run.has_ended:
            denoiser = place


def _begin_anew(curriculum: Curriculum, folder: Path) -> Path | None:
    """Write a denoiser that has learnt nothing where the weights have none. None: they have one."""
    family, place = make_family(curriculum.model, weights=curriculum.weights), folder / BEGINNING
    hooks = hooks_of(family)
    if family.has(COMPONENT):
        return None
    if not family.file_of(COMPONENT, place).exists():
        with torch.random.fork_rng():
            torch.manual_seed(0)
            network = hooks.untrained(family)
        if network is None:
            raise InvalidRequestError(f"{curriculum.weights} has no denoiser, and {family.name} cannot begin without one", field="weights")
        place.mkdir(parents=True, exist_ok=True)
        save_model(network, place / COMPONENT)
        sync(*place.iterdir(), place)
    return place
