"""Have the C library keep the memory of freed tensors for the next ones.

By default it returns blocks of some megabytes to the system, which clears them page by page at their next use: a quarter of the time in
which the miniature decodes a video.
"""

import ctypes
import platform

MIB = 2**20
# `mallopt`'s number of a setting -> its bytes
SETTINGS = {
    -3: 32 * MIB,  # M_MMAP_THRESHOLD, at its highest: larger blocks are still returned
    -2: 64 * MIB,  # M_TOP_PAD: the size of a thread's heap, so that an empty one is kept
    -1: 256 * MIB,  # M_TRIM_THRESHOLD
}


def keep_freed_memory() -> None:
    """Change this for the whole process, where its C library is GNU's."""
    if platform.libc_ver()[0] == "glibc":
        for setting, value in SETTINGS.items():
            ctypes.CDLL(None).mallopt(setting, value)


def return_freed_memory() -> None:
    """Give the system what the C library has kept so far, after work that does not come again."""
    if platform.libc_ver()[0] == "glibc":
        ctypes.CDLL(None).malloc_trim(0)
