"""Ask NVIDIA's driver which card a process has.

The driver reads CUDA_VISIBLE_DEVICES once, when it starts. What a name in it means is the driver's
business too: an index depends on CUDA_DEVICE_ORDER, and a UUID may be cut short or name a MIG slice.
So a new process is asked what the variable means now. It runs this file, which imports no torch.
"""

import ctypes
import subprocess
import sys
from uuid import UUID

TIMEOUT = 30  # seconds for the new process


def own_gpu() -> str | None:
    """Return the UUID of this process's first card or MIG slice. None: the driver does not say."""
    device = ctypes.c_int()
    uuid = ctypes.create_string_buffer(16)
    try:
        driver = ctypes.CDLL("libcuda.so.1")
        has_failed = driver.cuInit(0) or driver.cuDeviceGet(ctypes.byref(device), 0) or driver.cuDeviceGetUuid_v2(uuid, device)
    except (OSError, AttributeError):
        return None
    return None if has_failed else str(UUID(bytes=uuid.raw))


def named_gpu() -> str | None:
    """Return the UUID of the first card in CUDA_VISIBLE_DEVICES as it is now. None: the driver does not say."""
    try:
        asked = subprocess.run([sys.executable, "-I", "-S", __file__], capture_output=True, text=True, timeout=TIMEOUT, check=True)
        return str(UUID(asked.stdout.strip()))
    except (OSError, subprocess.SubprocessError, ValueError):
        return None


if __name__ == "__main__":
    sys.stdout.write(own_gpu() or "")
