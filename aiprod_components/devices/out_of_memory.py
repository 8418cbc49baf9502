"""Tell that memory has run out, in all the ways in which PyTorch and the libraries below it say so."""

import re

import torch

# The allocator of CUDA raises OutOfMemoryError, but for these. It is sure that they do not come from an exchange between ranks.
OF_ALLOCATOR = (
    # To word its error the allocator asks NVML, and a MIG slice refuses.
    r"NVML_SUCCESS == r INTERNAL ASSERT FAILED",
    # No engine of cuDNN has had room for its workspace.
    r"(GET|FIND) was unable to find an engine",
)
# The driver, its libraries, Apple's GPUs and the CPU raise a RuntimeError.
OF_OTHERS = (
    r"(CUDA|HIP)( driver)? error: out of memory",
    r"CUDA driver error: device not ready",  # under WSL
    r"CUDA_ERROR_OUT_OF_MEMORY",
    r"Triton Error \[(CUDA|HIP)\]:.*out of memory",
    r"_STATUS_\w*ALLOC\w*_FAILED",
    # A library that has no room for its handle. In other calls these codes have other causes.
    r"_STATUS_(INTERNAL_ERROR|NOT_INITIALIZED),? when calling `\w+Create\(",
    r"MPS backend out of memory",
    r"DefaultCPUAllocator: ",
)
ALLOCATOR_SAYS = re.compile("|".join(OF_ALLOCATOR))
ANY_SAYS = re.compile("|".join((*OF_ALLOCATOR, *OF_OTHERS)))


def is_out_of_memory(error: BaseException | None) -> bool:
    """Return whether memory has run out, also where that was reported as the fault of a file, a LoRA or a rank."""
    return _is_said(ANY_SAYS, error)


def has_allocator_refused(error: BaseException | None) -> bool:
    """Return whether the device's allocator had no room. No operation has begun then."""
    return _is_said(ALLOCATOR_SAYS, error)


def _is_said(words: re.Pattern[str], error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, torch.OutOfMemoryError) or (isinstance(error, RuntimeError) and words.search(str(error))):
            return True
        error = error.__cause__
    return False
