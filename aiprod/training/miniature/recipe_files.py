"""Read one of the miniature's recipe files, apply KEY=VALUE overrides, and find the function that builds its objective."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml
from pydantic import BaseModel

from aiprod.training.labels import missing_labels_error
from aiprod.training.miniature.objectives import COMPONENTS
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.written_values import correct_typos, validate_file


class _ComponentField(BaseModel):
    """Holds `component`, the name of the network to train. This field decides which class validates the rest of a recipe."""

    component: str


def read_recipe(path: str | Path, overrides: Iterable[str] = ()) -> tuple[Any, Any]:
    """Read a recipe, and apply overrides such as `schedule.steps=100`.

    Return the recipe, and the function that builds the recipe's training objective.

    Raises InvalidRequestError naming the file, the line and the field that is wrong.
    """
    file = read_yaml(path)
    # Correct small mistakes in place, such as `Component` for `component`, before that key is looked up.
    correct_typos(file.content, _ComponentField)
    component = file.content.get("component") if isinstance(file.content, dict) else None
    if component not in COMPONENTS:
        hint = "; if this is another trainer's config, name the folder of your clips instead" if component is None else ""
        raise InvalidRequestError(
            f"{path}: line {file.line_of(['component'])}: component must be one of {', '.join(COMPONENTS)}, got {shown(component)}{hint}",
            field="component",
        )
    for override in overrides:
        if override.startswith("data="):
            # The user wants to train on their own clips. Some networks cannot be trained that way, since they need
            # labels that only rendered clips have. For those networks, the error names the missing labels.
            way_out = "this recipe renders its clips; to train on your own, run: aiprod train CLIPS --new-model tiny --output FOLDER"
            raise InvalidRequestError(missing_labels_error(component) or way_out, field="data")
        _apply_override(file.content, override)
    recipe_class, make_objective = COMPONENTS[component]
    return validate_file(file, recipe_class), make_objective


def _apply_override(record: Any, override: str) -> None:
    key, equals, value = override.partition("=")
    *parents, leaf = key.split(".")
    for parent in parents:
        record = record.get(parent) if isinstance(record, dict) else None
    if not equals or not isinstance(record, dict):
        raise InvalidRequestError(f"{override!r} replaces nothing; write KEY=VALUE, such as schedule.steps=100", field=key)
    record[leaf] = yaml.safe_load(value)
