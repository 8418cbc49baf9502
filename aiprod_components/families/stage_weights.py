"""Load one stage's weights from a folder other than the family's, such as a fine-tuned denoiser.

The new networks must have the same configs and tensor shapes as the family's own. The check loads no weights:
the shapes come from the files' headers.
"""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.families.base import Family
from aiprod_components.families.components import NetworkDescription
from aiprod_components.files.presence import exists, is_dir
from aiprod_components.hub.repositories import find_name
from aiprod_components.models.tensor_file import copy_errors

MAX_VALUE_CHARACTERS = 60  # max characters of a value in an error message


def with_weights[F: Family](family: F, stage: str, folder: Path) -> F:
    """Return a copy of the family that loads `stage`'s networks from `folder`, which has the layout of the family's folder.

    Optional networks that `folder` lacks still come from the family's folder. Raises CheckpointError, naming the file
    and the fix, if the stage has no weights, or if the new ones are missing, damaged or of a different network.
    """
    networks = family.networks_of(stage)  # the first is required, and the others are optional
    if not networks:
        raise CheckpointError(f"stage {stage} of {family.name} has no weights of its own in the family's folder; leave weights out")
    with copy_errors(folder), checkpoint_errors(folder):
        if not is_dir(folder):
            raise CheckpointError(f"{folder} is no folder; name one with the {networks[0]} of stage {stage}, laid out as the family's own")
        found = [name for name in networks if exists(family.file_of(name, folder))]
        if networks[0] not in found:
            missing = family.file_of(networks[0], folder)
            raise CheckpointError(f"{missing} is missing, which stage {stage} computes with; put it there, or name another folder")
        for name in found:
            expected = family.describe(name, family.folder_of(name))
            _check_same_network(family.describe(name, folder), expected, file=family.file_of(name, folder))
    return replace(family, replaced_folders={**family.replaced_folders, **dict.fromkeys(found, folder)})


def fetch_stage_weights(family: Family, stage: str, weights: str) -> Path:
    """Return the local folder for `weights`, which is a path or a name on the Hugging Face Hub.

    From the Hub, only the stage's networks are downloaded. Raises CheckpointError.
    """
    if (repository := find_name(weights)) is None:
        return Path(weights)
    networks = family.networks_of(stage)
    # The keys of `sizes` are the repository's files. A network's files are NETWORK.* or NETWORK/*.
    network_files = [file for file in repository.sizes if re.split("[/.]", file)[0] in networks]
    return repository.fetch([file for file in network_files if file.endswith((".json", ".safetensors"))])


def _check_same_network(given: NetworkDescription, own: NetworkDescription, *, file: Path) -> None:
    error = _first_difference(given.config, own.config, describe=_describe_value)
    if not error and given.shapes and own.shapes:  # random weights have no shapes to compare
        error = _first_difference(given.shapes, own.shapes, describe=_describe_shape)
    if error:
        raise CheckpointError(
            f"{file} is of another network than the family's: {error}; name weights of the same one, or change the family's args"
        )


def _first_difference(given: Mapping[str, Any], own: Mapping[str, Any], *, describe: Callable[[Any], str]) -> str | None:
    for name in sorted(given.keys() | own.keys()):
        if (value := given.get(name)) != (expected := own.get(name)):
            return f"{name} is {describe(value)}, and {describe(expected)} there"
    return None


def _describe_value(value: Any) -> str:
    return json.dumps(value, default=str)[:MAX_VALUE_CHARACTERS]


def _describe_shape(shape: tuple[int, ...] | None) -> str:
    return "missing" if shape is None else "x".join(map(str, shape)) or "a number"
