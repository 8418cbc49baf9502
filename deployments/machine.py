"""Detect whether this machine has a GPU, without importing torch."""

import os
import platform
from pathlib import Path

DEVICES = Path("/dev")
GPU_DEVICE_PATTERNS = ("nvidia[0-9]*", "kfd", "dxg")  # device files of NVIDIA, AMD and WSL


def is_apple_silicon() -> bool:
    return (platform.system(), platform.machine()) == ("Darwin", "arm64")


def has_gpu() -> bool:
    """Return whether there is a GPU that the operator has not hidden. It may be one that torch cannot use."""
    if os.environ.get("AIPROD_DEVICE") == "cpu" or os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return False
    return is_apple_silicon() or any(any(DEVICES.glob(pattern)) for pattern in GPU_DEVICE_PATTERNS)
