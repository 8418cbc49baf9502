"""Ask NVIDIA's driver for the UUID of the GPU that a process uses.

Only the driver can tell which GPU a value of CUDA_VISIBLE_DEVICES means: an index depends on CUDA_DEVICE_ORDER, and a
UUID may be abbreviated or name a MIG slice. But the driver reads that variable only once in each process. So
`visible_gpu_uuid` resolves the variable's current value in a fresh subprocess. The subprocess runs this file, so this
file must import only the standard library.
"""

import ctypes
import subprocess
import sys
from uuid import UUID

TIMEOUT = 30  # seconds to wait for the subprocess


def current_gpu_uuid() -> str | None:
    """Return the UUID of this process's first GPU or MIG slice, or None if the driver does not say."""
    device = ctypes.c_int()
    uuid = ctypes.create_string_buffer(16)  # a UUID has 16 bytes
    try:
        driver = ctypes.CDLL("libcuda.so.1")
        # Initialize the driver without flags, get device 0, and read its UUID. Each call returns 0 on success, so the
        # first error ends the chain.
        has_failed = driver.cuInit(0) or driver.cuDeviceGet(ctypes.byref(device), 0) or driver.cuDeviceGetUuid_v2(uuid, device)
    except OSError, AttributeError:
        return None
    return None if has_failed else str(UUID(bytes=uuid.raw))


def visible_gpu_uuid() -> str | None:
    """Return the UUID of the first GPU that CUDA_VISIBLE_DEVICES names now, or None if the driver does not say."""
    try:
        command = [sys.executable, "-I", "-S", __file__]  # -I and -S: ignore PYTHON* variables and installed packages
        child = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
        return str(UUID(child.stdout.strip()))
    except OSError, subprocess.SubprocessError, ValueError:
        return None


if __name__ == "__main__":
    sys.stdout.write(current_gpu_uuid() or "")
