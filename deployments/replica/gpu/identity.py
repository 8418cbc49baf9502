"""Ask NVIDIA's driver for the UUID of the GPU that a process uses.

The driver reads CUDA_VISIBLE_DEVICES only once in each process. And only the driver can resolve the names in that
variable: an index depends on CUDA_DEVICE_ORDER, and a UUID may be abbreviated or name a MIG slice. So a fresh
subprocess resolves the variable's current value. The subprocess runs this file, which therefore does not import
torch.
"""

import ctypes
import subprocess
import sys
from uuid import UUID

TIMEOUT = 30  # seconds to wait for the subprocess


def current_gpu_uuid() -> str | None:
    """Return the UUID of this process's first GPU or MIG slice, or None if the driver does not say."""
    device = ctypes.c_int()
    uuid = ctypes.create_string_buffer(16)
    try:
        driver = ctypes.CDLL("libcuda.so.1")
        has_failed = driver.cuInit(0) or driver.cuDeviceGet(ctypes.byref(device), 0) or driver.cuDeviceGetUuid_v2(uuid, device)
    except (OSError, AttributeError):
        return None
    return None if has_failed else str(UUID(bytes=uuid.raw))


def visible_gpu_uuid() -> str | None:
    """Return the UUID of the first GPU that CUDA_VISIBLE_DEVICES names now, or None if the driver does not say."""
    try:
        asked = subprocess.run([sys.executable, "-I", "-S", __file__], capture_output=True, text=True, timeout=TIMEOUT, check=True)
        return str(UUID(asked.stdout.strip()))
    except (OSError, subprocess.SubprocessError, ValueError):
        return None


if __name__ == "__main__":
    sys.stdout.write(current_gpu_uuid() or "")
