"""Prepare the folders of a training run for the miniature (the demo model).

A recipe holds the settings for training one network or LoRA. A run has two folders: the run's folder for its log and
checkpoints, and the output folder with the model's weights. A run backs up the weights that it replaces, and refuses to
resume from the checkpoints of another recipe.
"""

import json
import os
import shutil
from pathlib import Path
from typing import Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists, is_file, list_matches
from aiprod_components.files.user_files import check_folder, replacing, write_file
from aiprod_components.miniature import SHIPPED_WEIGHTS

DEFAULT_OUTPUT = Path("runs/miniature-weights")
SETTINGS = "settings.json"  # the file in a run's folder that records its recipe
RELATIVE_OUTPUT_KEY = "output_from_here"  # key in settings.json: the output's path, relative to the run's folder
BACKUP_FOLDER = "before"  # subfolder with a backup of the weights that the run replaces
# Recipe fields that depend on the machine. They are not recorded, so they may differ when a run resumes.
MACHINE_FIELDS = ("device", "threads", "precision", "checkpointing", "offloaded", "cache")


def default_output() -> Path:
    """Return the default output folder.

    On first use, the folder is created as a copy of the installed weights. Later runs continue from the weights in it.
    """
    if not exists(DEFAULT_OUTPUT):
        DEFAULT_OUTPUT.parent.mkdir(exist_ok=True)
        with replacing(DEFAULT_OUTPUT) as partial:
            shutil.copytree(SHIPPED_WEIGHTS, partial, copy_function=shutil.copyfile)
    return DEFAULT_OUTPUT


def begin_run(settings: dict[str, Any], *, folder: Path, output: Path, step: int) -> None:
    """Record a run's settings in `folder`, and back up the weights in `output` that the run will replace.

    `step` is the training step of the run's last checkpoint, or 0 for a new run.

    Raises InvalidRequestError if the folder holds a run with another recipe or another output folder.
    """
    if is_file(folder / "recipe.yaml"):  # only fine-tuning and pretraining write this file
        raise InvalidRequestError(f"{folder} is the run of a LoRA or a new model; name another --folder", field="folder")
    # Refuse a folder whose log or backup is the user's own. A settings file or a checkpoint proves that a run wrote them.
    check_folder(folder, names=("log.jsonl", BACKUP_FOLDER), marks=(SETTINGS, "checkpoint.pt"), field="folder")
    current = {name: value for name, value in settings.items() if name not in MACHINE_FIELDS} | {"output": str(output.resolve())}
    relative_output = os.path.relpath(output.resolve(), folder.resolve())
    if step and is_file(folder / SETTINGS):
        recorded = json.loads((folder / SETTINGS).read_bytes())
        # The output path may differ in two cases: both folders were copied or moved together, or the recorded path is gone.
        if recorded.get(RELATIVE_OUTPUT_KEY) == relative_output or not exists(Path(recorded["output"])):
            recorded["output"] = current["output"]
        # The schedule may change, as long as the new schedule has more steps than the run has taken.
        changeable = ("schedule",) if step < settings["schedule"]["steps"] else ()
        changed = (name for name in current if name not in changeable and recorded.get(name, current[name]) != current[name])
        if name := next(changed, None):
            message = f"{folder} has taken {step} steps with {name} {recorded[name]}, and not {current[name]}; name another --folder"
            raise InvalidRequestError(message, field="folder")
    folder.mkdir(parents=True, exist_ok=True)
    write_file(folder / SETTINGS, json.dumps(current | {RELATIVE_OUTPUT_KEY: relative_output}, indent=2))
    if not exists(folder / BACKUP_FOLDER):
        with replacing(folder / BACKUP_FOLDER) as partial:
            (partial / "loras").mkdir(parents=True)
            for file in (*list_matches(output, f"{settings['component']}.*"), *list_matches(output, "loras/*.safetensors")):
                shutil.copyfile(file, partial / file.relative_to(output))
