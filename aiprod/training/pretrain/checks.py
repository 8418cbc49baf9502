"""Check a pretraining run before it starts, so that it neither overwrites a user's files nor fails after weeks of training."""

import filecmp
from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path

import torch

from aiprod.training.engine import starts
from aiprod.training.pretrain.progress import INITIAL_WEIGHTS_FOLDER, RUN_ENTRIES, SET_ASIDE_FOLDER, WEIGHTS_FOLDER, Progress
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.evaluation import motion_features
from aiprod_components.extras import install_command
from aiprod_components.families.base import RANDOM_WEIGHTS
from aiprod_components.families.model_file import FAMILY, MODEL_FILE
from aiprod_components.files.presence import exists, is_dir, is_file
from aiprod_components.files.user_files import PARTIAL_FILE_NAME, check_folder
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.models.depth_model import load_depth_model
from aiprod_components.models.lpips import load_lpips
from aiprod_components.models.pose_model import load_pose_model
from aiprod_components.pipelines import parse_request


def check_output(output: Path, progress: Progress, *, former_output: Path | None, is_copy: bool = False) -> None:
    """Raise InvalidRequestError if the run would overwrite files that are not its own.

    A run writes to two folders. The run's folder, `progress.folder`, holds its training state. `output` gets the model.

    `former_output` is the output folder of the run's previous start, or None for a new run. `is_copy` says that the run's
    folder was copied from another run. The copy may switch to a new output folder, while the original keeps `former_output`.
    """
    folder = progress.folder
    # The run's folder must not lie inside `output`. Otherwise a user who shares the model would share the captions too.
    if folder.resolve().is_relative_to(output.resolve()):
        message = f"the run's folder {folder} has your captions, and lies in the model's; name another --folder"
        raise InvalidRequestError(message, field="folder")
    # A new run's folder must not already have any of the files and subfolders that the run writes.
    if former_output is None:
        check_folder(folder, names=(*starts.RUN_FILES, *RUN_ENTRIES), field="folder")
    # The output must not lie in a subfolder that the run needs for itself. This is not enforced if the previous start
    # had the same output.
    reserved = next((name for name in (*starts.RUN_FILES, *RUN_ENTRIES) if output.resolve().is_relative_to(folder.resolve() / name)), None)
    if reserved is not None and (former_output is None or former_output.resolve() != output.resolve()):
        raise InvalidRequestError(f"the run needs {folder / reserved} for itself; name another --output or --folder", field="output")
    # Once the first part (the VAE) has begun training, the output folder may change in only two cases: the model is no
    # longer in the former output folder, or the run is a copy.
    is_moved = former_output is not None and former_output.resolve() != output.resolve()
    if former_output is not None and is_moved and not is_copy and _has_model_of(former_output, progress) and progress.has_begun("vae"):
        raise InvalidRequestError(f"{folder} is the run of {former_output}; name that as --output, or another --folder", field="output")
    # The output folder must be empty, apart from unfinished temporary files, or hold this run's model.
    is_empty = not exists(output) or (is_dir(output) and all(PARTIAL_FILE_NAME.fullmatch(file.name) for file in output.iterdir()))
    # After a change of the output folder, a model in the new folder counts as this run's only if the VAE's training has ended.
    has_own_model = former_output is not None and _has_model_of(output, progress) and (not is_moved or progress.has_ended("vae"))
    if not is_empty and not has_own_model:
        way_out = "name an empty or new --output, or the --folder of the run that has made it"
        raise InvalidRequestError(f"{output} is not empty; {way_out}", field="output")


def _has_model_of(output: Path, progress: Progress) -> bool:
    """Return whether `output` holds this run's model: a model whose VAE this run has written, or that has no VAE yet."""
    if not is_file(output / MODEL_FILE):
        return False
    installed_vae = output / "vae.safetensors"
    part_folders = (
        folder
        for part in ("vae", INITIAL_WEIGHTS_FOLDER)
        for pattern in (part, f"{SET_ASIDE_FOLDER}/*/{part}")
        for folder in progress.folder.glob(pattern)
    )
    trained_vaes = (file for folder in part_folders for file in folder.glob(f"**/{WEIGHTS_FOLDER}/vae.safetensors"))
    return not is_file(installed_vae) or any(filecmp.cmp(installed_vae, file) for file in trained_vaes)


def check_estimators(recipe: ModelRecipe, parts: Collection[str]) -> None:
    """Fetch and load the models that make the references of these parts. Raises CheckpointError."""
    for part, load in (("depth", load_depth_model), ("pose", load_pose_model)):
        if part in parts:
            load(fetch_folder(recipe.estimators[part]), torch.device("cpu"))


def check_report(recipe: ModelRecipe) -> None:
    """Raise AiprodError for what the report and the model card would fail on."""
    if find_spec("torchmetrics") is None:
        raise ConfigError(f"the report of a new model needs torchmetrics; install it with: {install_command('train')}")
    for name, file, load in (("i3d", recipe.i3d, motion_features), ("alexnet", recipe.alexnet, load_lpips)):
        if file is None:
            continue
        if not Path(file).is_file():
            raise InvalidRequestError(f"{name}={file} is no file; name the one with its weights, or {name}=null", field=name)
        load(Path(file))
    for prompt in recipe.prompts:
        family = make_family(FAMILY, weights=RANDOM_WEIGHTS)
        parse_request({"prompt": prompt}, family=family).plan(family)
