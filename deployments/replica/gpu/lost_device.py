"""Recognize the errors after which a process cannot use its GPU again."""

import re

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory

# Matches the messages of fatal GPU errors. Only PyTorch's own calls raise AcceleratorError for them.
# If another library is the first to meet a kernel's error, it raises a plain RuntimeError, which only its text identifies.
FATAL_MESSAGE = re.compile(
    r"_STATUS_EXECUTION_FAILED"
    r"|(CUDA|HIP)\b.*(illegal memory access|illegal instruction|misaligned address|launch failure|device-side assert|uncorrectable)"
)


def is_device_lost(error: BaseException | None) -> bool:
    """Return whether the error leaves the GPU unusable for this process. Running out of memory does not."""
    has_fatal_message = isinstance(error, RuntimeError) and FATAL_MESSAGE.search(str(error)) is not None
    return (has_fatal_message or isinstance(error, torch.AcceleratorError)) and not is_out_of_memory(error)


def describe_device_loss(error: BaseException | None) -> str:
    """Return the end of a sentence that begins with "stage NAME". It quotes only the error's first line; the rest is debugging hints."""
    first_line = str(error).strip().partition("\n")[0]
    return f"has lost its device ({first_line[:200]})"
