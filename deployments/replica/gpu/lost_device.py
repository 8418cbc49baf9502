"""Recognize the errors after which a process cannot use its GPU again."""

import re

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory

# Only PyTorch's own calls raise AcceleratorError. A library that is the first to meet a kernel's error raises a RuntimeError.
SAID = re.compile(
    r"_STATUS_EXECUTION_FAILED"
    r"|(CUDA|HIP)\b.*(illegal memory access|illegal instruction|misaligned address|launch failure|device-side assert|uncorrectable)"
)


def is_device_lost(error: BaseException | None) -> bool:
    is_said = isinstance(error, RuntimeError) and SAID.search(str(error)) is not None
    return (is_said or isinstance(error, torch.AcceleratorError)) and not is_out_of_memory(error)


def describe_loss(error: BaseException | None) -> str:
    """Return the error's first line, worded to follow "stage NAME". Its other lines are only PyTorch's debugging hints."""
    first_line = str(error).strip().partition("\n")[0]
    return f"has lost its device ({first_line[:200]})"
