"""Build the error message for a stage that ran out of GPU memory, with suggestions for fixing it."""

import torch

from aiprod_components.errors import DeviceMemoryError
from aiprod_components.families.base import Family
from aiprod_components.families.options import FLOAT8, FLOAT8_PRODUCTS


def call_out_of_memory_error(family: Family, stage: str) -> DeviceMemoryError:
    """Return the error for a stage that ran out of GPU memory during a call."""
    return DeviceMemoryError(
        f"stage {stage} of {family.name} ran out of device memory; ask for a smaller size or fewer frames, "
        f"or have the operator {_advice(family, stage)}"
    )


def load_out_of_memory_error(family: Family, stage: str) -> DeviceMemoryError:
    """Return the error for a stage that ran out of GPU memory while it loaded its weights."""
    return DeviceMemoryError(f"stage {stage} of {family.name} ran out of device memory while it loaded; {_advice(family, stage)}")


def _advice(family: Family, stage: str) -> str:
    """Return advice for the operator: the model options that would reduce this stage's memory, or a larger GPU."""
    helpful = [saving for saving in family.options.savings() if stage in saving.stages]
    if torch.backends.mps.is_available():  # Apple's GPU supports neither of the two FP8 options
        helpful = [saving for saving in helpful if saving.value not in (FLOAT8, FLOAT8_PRODUCTS)]
    savings = [f"`{saving}`" for saving in helpful]
    larger = "give the stage more memory (`aiprod fit` says how much)"
    return f"set {' or '.join(savings)} in the model's args, or {larger}" if savings else larger
