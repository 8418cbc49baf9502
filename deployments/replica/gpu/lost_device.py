"""Recognize the errors after which a process cannot use its GPU again."""

import re

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory

# Matches the messages of fatal GPU errors. PyTorch raises AcceleratorError when one of its own calls detects such an
# error. But if another library, such as cuBLAS, detects it first, the result is a plain RuntimeError. Then only the
# message shows that the error is fatal.
FATAL_MESSAGE = re.compile(
    r"_STATUS_EXECUTION_FAILED"
    r"|(CUDA|HIP)\b.*(illegal memory access|illegal instruction|misaligned address|launch failure|device-side assert|uncorrectable)"
)


def is_device_lost(error: BaseException | None) -> bool:
    """Return whether the error leaves the GPU unusable for this process. Running out of memory does not."""
    has_fatal_message = isinstance(error, RuntimeError) and FATAL_MESSAGE.search(str(error)) is not None
    return (has_fatal_message or isinstance(error, torch.AcceleratorError)) and not is_out_of_memory(error)


def describe_device_loss(error: BaseException | None) -> str:
    """Return a text such as "has lost its device (CUDA error: ...)". The replica puts "stage NAME" in front of it.

    Only the first line of the error is quoted, because the other lines are debugging hints.
    """
    first_line = str(error).strip().partition("\n")[0]
    return f"has lost its device ({first_line[:200]})"
