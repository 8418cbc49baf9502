"""Look up a model family's training hooks.

The hooks are the functions and settings that the trainer needs for one architecture, such as how to load its denoiser.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from aiprod_components.architectures import ARCHITECTURES
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family

if TYPE_CHECKING:  # imports torch, which checking a dataset does not need
    from aiprod_components.families.training import Training


def check_trainable(family: Family) -> None:
    """Raise InvalidRequestError, listing the trainable models, if the family cannot be trained."""
    architecture = family.architecture
    error = architecture.training_error and architecture.training_error.load()(family)
    if architecture.training is None or error:
        reason = f": {error}" if error else ""
        raise InvalidRequestError(f"{family.name} can be served but not trained here{reason}; {trainable_models_hint()}", field="model")


def hooks_of(family: Family) -> "Training[Family]":
    """Return a family's training hooks. Raises InvalidRequestError if the family cannot be trained."""
    check_trainable(family)
    assert family.architecture.training is not None
    return family.architecture.training.load()


def trainable_models_hint() -> str:
    """Return the hint for error messages that lists the trainable models."""
    # An architecture has built-in families (`names`), and may list further models that it can train (`trainable_models`).
    names = (name for each in ARCHITECTURES.values() if each.training for name in (*each.names, *each.trainable_models))
    return f"choose --model from {', '.join(names)}"


def layer_pattern(groups: Sequence[str], family: Family) -> str:
    """Return one regex that matches the names of all layers in these groups. Raises InvalidRequestError for an unknown group.

    An architecture sorts its layers into named groups, from which the user chooses the layers to train.
    """
    layers = hooks_of(family).layers  # the regex of each group, by the group's name
    if unknown := next((group for group in groups if group not in layers), None):
        raise InvalidRequestError(f"layers has {unknown!r}, which this model lacks; there are {', '.join(layers)}", field="layers")
    return "|".join(f"({layers[group]})" for group in groups)
