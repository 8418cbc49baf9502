"""Make glibc's allocator keep the memory of freed tensors, so that the next tensors reuse it.

By default, glibc returns freed blocks of a few megabytes to the operating system, which must zero them page by page
when they are allocated again. That takes a quarter of the miniature model's decoding time.
"""

import ctypes
import platform

MIB = 2**20
# The arguments for glibc's `mallopt`. Each key is the number of an M_* constant in malloc.h, and each value is in bytes.
SETTINGS = {
    # M_MMAP_THRESHOLD: blocks above this size still go back to the system. glibc allows no higher value.
    -3: 32 * MIB,
    # M_TOP_PAD: the spare memory that a heap keeps. 64 MiB is the whole size of a thread's heap, so glibc keeps such
    # a heap even when the heap is empty.
    -2: 64 * MIB,
    # M_TRIM_THRESHOLD: free memory at the top of the heap is kept up to this size.
    -1: 256 * MIB,
}


def keep_freed_memory() -> None:
    """Apply `SETTINGS` to the whole process, if its C library is glibc."""
    if platform.libc_ver()[0] == "glibc":
        for setting, value in SETTINGS.items():
            ctypes.CDLL(None).mallopt(setting, value)


def return_freed_memory() -> None:
    """Return the allocator's unused memory to the system. Call this after one-off work."""
    if platform.libc_ver()[0] == "glibc":
        ctypes.CDLL(None).malloc_trim(0)
