"""Publish the LoRAs of a training run, so that servers on this machine find them by name.

To publish (or register) a LoRA is to copy its file into the user's data folder. Such a copy is called a version.
The run that has published a name owns it. Another run can take the name only if the user asks for that.
"""

import filecmp
from pathlib import Path

from aiprod.training.engine.starts import is_run
from aiprod.training.finetune.planner import CHECKPOINTS_FOLDER
from aiprod.training.finetune.recipe import TuningRecipe, lora_files
from aiprod_components.families.base import Family
from aiprod_components.lora.trained import owner_of, publish, published_loras


def register_loras(recipe: TuningRecipe, family: Family, *, folder: Path, take_over_name: bool = False) -> Path | None:
    """Publish the LoRAs of the run in `folder`, and return None.

    If another run owns the name, publish nothing and return that run's folder. If that folder is gone, return the
    other run's published file. With `take_over_name`, publish even if another run owns the name.
    """
    files = lora_files(recipe, family, folder=folder)

    def owned_by_others(served: dict[str, Path]) -> list[Path]:
        """Return the versions that have one of this run's names, but come from another run.

        `served` maps LoRA names to their published versions. With `take_over_name`, the result is always empty.
        """
        versions = ((served[file.stem], file) for file in files if file.stem in served and not take_over_name)
        return [version for version, file in versions if not _is_own(version, file)]

    if taken := [version for version in owned_by_others(family.trained_lora_files) if _is_usable(version, family)]:
        owner = owner_of(taken[0])
        return owner if owner is not None and owner != folder.resolve() and is_run(owner) else taken[0]
    # LoRAs are published under several keys, such as the model's name and a hash of its weights' location.
    # Despite the check above, another run may own the LoRA's name under one of the keys. For example, that run may have
    # trained a LoRA for other weights with the same model name. Skip such a key.
    for key in family.lora_keys:
        if owned_by_others(published_loras(key)):
            continue
        for file in files:
            publish(file, family=key, run=folder)
    return None


def _is_usable(version: Path, family: Family) -> bool:
    """Return whether the family can use a published version. It may have been trained for other weights with the same model name."""
    return not any(lora.path == version and lora.fault for lora in family.loras.values())


def _is_own(version: Path, file: Path) -> bool:
    """Return whether the published `version` equals `file`, or one of the checkpoints of the run that wrote `file`.

    A copy of a run's folder counts as another run, even though its files are equal.
    """
    folder = file.parent
    owner = owner_of(version)
    if owner is not None and owner != folder.resolve() and is_run(owner):
        return False
    return any(filecmp.cmp(version, own, shallow=False) for own in (file, *folder.glob(f"{CHECKPOINTS_FOLDER}/*/{file.name}")))
