"""Recognize an AIPROD v2 model folder, local or on the hub, by its file names."""

import os
from pathlib import Path

from aiprod_components.architectures.hf.hub_folder import INDEX
from aiprod_components.architectures.hf.unserved import MODULAR_INDEX
from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import RANDOM_WEIGHTS
from aiprod_components.families.model_file import FAMILY, MODEL_FILE
from aiprod_components.hub.catalogue import CATALOGUE, short_name
from aiprod_components.hub.repositories import find_name, is_named

# A "marker" is a file whose name reveals a model's layout. DENOISER_CONFIG and MODEL_FILE (`model.json`) mark an
# AIPROD v2 model, unless the folder also has one of diffusers' index files.
DENOISER_CONFIG = "denoiser.json"
DIFFUSERS_INDEX_FILES = {INDEX, MODULAR_INDEX}  # the markers of a diffusers model


def is_aiprod_model(weights: str) -> bool:
    """Return whether `weights`, a folder or a name on the hub, is an AIPROD v2 model. Downloads no file. Raises CheckpointError."""
    markers = _find_marker_files(weights)
    return bool(markers) and markers.isdisjoint(DIFFUSERS_INDEX_FILES)


def default_name(weights: str) -> str | None:
    """Return the default family name if `aiprod train --new-model` made these weights, else None."""
    return FAMILY if MODEL_FILE in _find_marker_files(weights) else None


def check_layout(name: str, weights: str) -> None:
    """Raise CheckpointError if a built-in name of AIPROD v2 is given to a model of diffusers."""
    markers = _find_marker_files(weights)
    if markers and markers <= DIFFUSERS_INDEX_FILES:
        problem = f"name {name} is kept for AIPROD v2, and {weights} holds another architecture"
        raise CheckpointError(f"{problem}; give the model a name of its own")


def _find_marker_files(weights: str) -> set[str]:
    """Return the names of the marker files that `weights` contains."""
    if weights == RANDOM_WEIGHTS:
        return set()
    # The models of the built-in catalogue are all in diffusers' layout. The user may give such a model's short name,
    # which is a key of CATALOGUE, or its ORG/NAME, for which `short_name` finds that key. Both may end in `@REVISION`.
    is_in_catalogue = weights.partition("@")[0] in CATALOGUE or short_name(weights)
    if is_in_catalogue and is_named(weights):  # `is_named` is false if a local path has that name
        return {INDEX}  # known without asking the hub
    markers = {MODEL_FILE, DENOISER_CONFIG, *DIFFUSERS_INDEX_FILES}
    if (name := find_name(weights)) is not None:  # the weights are on the hub
        return markers.intersection(name.sizes)  # `sizes` is keyed by the repository's file names
    return {file for file in markers if os.path.lexists(Path(weights, file))}
