"""Choose the device that torch computes on, and explain which driver or torch build is needed if a GPU is unusable."""

import os
import platform
import re
import sys
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path

import torch
from torch.nn.attention import SDPBackend, sdpa_kernel

from aiprod_components.errors import ConfigError, UnsupportedOptionError

# Alternative names of the environment variable that configures torch's GPU memory allocator. If several are set, only one counts.
ALLOCATOR_VARIABLES = ("PYTORCH_ALLOC_CONF", "PYTORCH_CUDA_ALLOC_CONF", "PYTORCH_HIP_ALLOC_CONF")
CPU = torch.device("cpu")
DEVICE_VARIABLE = "AIPROD_DEVICE"  # environment variable that overrides the device type, such as "cpu"
MIN_DRIVER_VERSIONS = {"11": 450, "12": 525, "13": 580}  # the oldest NVIDIA driver for each major version of CUDA
DRIVER_FILE = Path("/proc/driver/nvidia/version")
MIN_BFLOAT16_CAPABILITY = (8, 0)  # min compute capability with native bfloat16
TORCH_BUILDS_URL = "https://pytorch.org/get-started/locally/"  # where errors send users for another build of torch


def chosen_device() -> torch.device | None:
    """Return the device that AIPROD_DEVICE names, or None if it is not set. Raises ConfigError for an unknown device."""
    if not (name := os.environ.get(DEVICE_VARIABLE)):
        return None
    accelerator = torch.accelerator.current_accelerator()  # the kind of GPU that torch is built for
    known = ["cpu"] if accelerator is None else ["cpu", accelerator.type]
    if name not in known:
        raise ConfigError(
            f"{DEVICE_VARIABLE} is {name!r}, and torch {torch.__version__} has {' and '.join(known)}; set one that it has, or none"
        )
    return torch.device(name)


def usable_gpu() -> torch.device:
    """Return the GPU, after a test computation on it. Raises ConfigError naming the driver or the torch build that is needed."""
    device = chosen_device() or torch.accelerator.current_accelerator()
    if device is None:
        missing = "MPS; use a Python for arm64" if sys.platform == "darwin" else f"CUDA; install its build for CUDA ({TORCH_BUILDS_URL})"
        raise ConfigError(f"torch {torch.__version__} is built without {missing}")
    try:
        # Counting the GPUs is not enough: this build of torch may have no kernels for them.
        torch.ones(1, device=device).add(1).item()
    except (RuntimeError, torch.cuda.DeferredCudaCallError) as error:
        first_line = str(error).strip().partition("\n")[0]
        reason = first_line.partition(". ")[0]  # only the first sentence
        raise ConfigError(f"torch {torch.__version__} cannot compute on {device.type} ({reason}); {_way_out(device)}") from error
    return device


def lacks_bfloat16(device: str | torch.device) -> bool:
    """Return whether this is a local GPU that would emulate bfloat16, such as a GTX 1070 or a T4.

    On such a GPU, PyTorch has fused attention in FP32, but not in BF16. Without fused attention, memory grows with the
    square of the tokens.
    """
    is_nvidia = torch.device(device).type == "cuda" and torch.version.hip is None  # ROCm numbers its GPUs differently
    return is_nvidia and torch.cuda.is_available() and torch.cuda.get_device_capability(device) < MIN_BFLOAT16_CAPABILITY


def attention_for_any_length(device: torch.device) -> AbstractContextManager[object]:
    """Disable cuDNN attention while text is generated. It would build a plan for each token, which takes up to half a
    second.
    """
    backends = [SDPBackend.FLASH_ATTENTION, SDPBackend.EFFICIENT_ATTENTION, SDPBackend.MATH]
    return sdpa_kernel(backends) if device.type == "cuda" else nullcontext()


def check_float8(precision: str, device: torch.device) -> None:
    """Raise UnsupportedOptionError where a device cannot store the weights of a precision in float8."""
    if device.type == "mps":
        raise UnsupportedOptionError(
            f"precision {precision} does not exist on Apple's GPU (MPS); set precision: bfloat16, or {DEVICE_VARIABLE}=cpu"
        )


def nvidia_driver() -> str | None:
    """Return the version of NVIDIA's driver on Linux, or None."""
    with suppress(OSError):
        if found := re.search(r"\s(\d{3,}\.[\d.]+)\s", DRIVER_FILE.read_text(encoding="utf-8")):
            return found[1]
    return None


def _way_out(device: torch.device) -> str:
    if device.type == "mps":
        return "MPS needs Apple silicon and macOS 14 or later"
    cuda = torch.version.cuda
    driver = nvidia_driver()
    if device.type != "cuda" or cuda is None:
        return f"install the driver that this build of torch needs ({TORCH_BUILDS_URL})"
    minimum = MIN_DRIVER_VERSIONS.get(cuda.partition(".")[0], max(MIN_DRIVER_VERSIONS.values()))
    needs = f"its CUDA {cuda} needs NVIDIA's driver {minimum} or later"
    if driver is not None and int(driver.partition(".")[0]) < minimum:
        return f"{needs}, and this is {driver}; update the driver, or install torch's build for an older CUDA ({TORCH_BUILDS_URL})"
    if not torch.cuda.is_initialized():
        return f"{needs} (here: {driver or 'none found'}), and a container needs the GPU passed in; see what nvidia-smi says in this place"
    major, minor = torch.cuda.get_device_capability()
    built = torch.cuda.get_arch_list()
    # Kernels also run on later GPUs of the same major version.
    if not any(re.fullmatch(rf"sm_{major}[0-{minor}][a-z]?", each) for each in built):
        gpu = f"{torch.cuda.get_device_name()} is sm_{major}{minor}"
        return f"it has kernels for {', '.join(built)}, and {gpu}; install a build of torch for this GPU ({TORCH_BUILDS_URL})"
    return "see with nvidia-smi whether another process has filled or locked the GPU"


def expand_segments() -> None:
    """Turn on the allocator's expandable segments before the first use of a GPU, unless the user has configured it.
    Under WSL some GPUs refuse them.
    """
    is_wsl = "microsoft" in platform.release().lower()
    if not is_wsl and not any(name in os.environ for name in ALLOCATOR_VARIABLES):
        os.environ[ALLOCATOR_VARIABLES[0]] = "expandable_segments:True"  # videos of changing sizes would leave unusable gaps
