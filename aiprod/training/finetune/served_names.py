"""Register a run's LoRAs, so that servers on this machine find them by name.

A name that another run has registered stays with that run until the user moves it.
"""

import filecmp
from pathlib import Path

from aiprod.training.engine.starts import is_run
from aiprod.training.finetune.planner import CHECKPOINTS
from aiprod.training.finetune.recipe import TuningRecipe, lora_files
from aiprod_components.families.base import Family
from aiprod_components.lora.trained import owner_of, publish, published_loras


def register_loras(recipe: TuningRecipe, family: Family, *, folder: Path, take_over_name: bool = False) -> Path | None:
    """Register this run's LoRAs under their name, and return None. With `take_over_name`, do so even if another run holds the name.

    Otherwise, if another run holds the name, register nothing, and return that run's folder, or its registered file
    if the folder is gone.
    """
    files = lora_files(recipe, family, folder=folder)

    def owned_by_others(served: dict[str, Path]) -> list[Path]:
        """Return the registered files, among `served`, that have the names of this run's LoRAs but come from another run."""
        versions = ((served[file.stem], file) for file in files if file.stem in served and not take_over_name)
        return [version for version, file in versions if not _is_own(version, file)]

    if taken := [version for version in owned_by_others(family.trained_lora_files) if _is_usable(version, family)]:
        owner = owner_of(taken[0])
        return owner if owner is not None and owner != folder.resolve() and is_run(owner) else taken[0]
    # A family may be registered under several keys. Under each, leave alone what another run has registered, such as
    # a LoRA for other weights with the same model name.
    for key in family.lora_keys:
        if owned_by_others(published_loras(key)):
            continue
        for file in files:
            publish(file, family=key, run=folder)
    return None


def _is_usable(version: Path, family: Family) -> bool:
    """Return whether the family can use a served file, which may be for other weights of the same name."""
    return not any(lora.path == version and lora.fault for lora in family.loras.values())


def _is_own(version: Path, file: Path) -> bool:
    """Return whether the registered file `version` equals `file`, or an earlier result of its run.

    A copy of a run's folder is another run.
    """
    folder = file.parent
    owner = owner_of(version)
    if owner is not None and owner != folder.resolve() and is_run(owner):
        return False
    return any(filecmp.cmp(version, own, shallow=False) for own in (file, *folder.glob(f"{CHECKPOINTS}/*/{file.name}")))
