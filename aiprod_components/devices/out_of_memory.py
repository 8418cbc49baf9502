"""Recognize out-of-memory errors in all the forms in which PyTorch and its libraries raise them."""

import re

import torch

# The CUDA allocator usually fails with OutOfMemoryError. These patterns match the RuntimeErrors that its failure can cause instead.
# They are listed apart, because the allocator never fails in the middle of a collective operation, such as an all-gather.
# So after such an error, the ranks of a replica can still tell each other about it (`stages/distributed/rank_votes.py`).
ALLOCATOR_MESSAGES = (
    # To write its error message, the allocator queries NVML. On a MIG slice of a GPU, that query fails.
    r"NVML_SUCCESS == r INTERNAL ASSERT FAILED",
    # No cuDNN engine could allocate its workspace.
    r"(GET|FIND) was unable to find an engine",
)
# Patterns of the plain RuntimeErrors that the driver, its libraries, Apple's GPUs and the CPU allocator raise.
OTHER_MESSAGES = (
    r"(CUDA|HIP)( driver)? error: out of memory",
    r"CUDA driver error: device not ready",  # under WSL
    r"CUDA_ERROR_OUT_OF_MEMORY",
    r"Triton Error \[(CUDA|HIP)\]:.*out of memory",
    r"_STATUS_\w*ALLOC\w*_FAILED",
    # A library could not allocate its handle, as in `cublasCreate(`. In other calls, these status codes have other causes.
    r"_STATUS_(INTERNAL_ERROR|NOT_INITIALIZED),? when calling `\w+Create\(",
    r"MPS backend out of memory",
    r"DefaultCPUAllocator: ",
)
ALLOCATOR_PATTERN = re.compile("|".join(ALLOCATOR_MESSAGES))
ANY_PATTERN = re.compile("|".join((*ALLOCATOR_MESSAGES, *OTHER_MESSAGES)))


def is_out_of_memory(error: BaseException | None) -> bool:
    """Return whether an error, or any error in its chain of causes, says that memory ran out.

    The causes matter, because code that loads a file or a LoRA, or that runs a rank, may wrap the error in its own.
    """
    return _matches_error_or_cause(ANY_PATTERN, error)


def is_allocator_out_of_memory(error: BaseException | None) -> bool:
    """Return whether the device's allocator ran out of memory. In that case the failed operation has not started."""
    return _matches_error_or_cause(ALLOCATOR_PATTERN, error)


def _matches_error_or_cause(pattern: re.Pattern[str], error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, torch.OutOfMemoryError):
            return True
        if isinstance(error, RuntimeError) and pattern.search(str(error)):
            return True
        error = error.__cause__
    return False
