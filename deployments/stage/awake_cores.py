"""Keep the cores awake while a stage computes on all of them, without taking them from anyone.

A stage's threads sleep between two parallel operations (`deployments/__init__.py`). A core without work halts, and a virtual machine may
take longer to wake it than an operation of a small network takes. So each core gets a thread that spins at the lowest priority, and that
any other thread displaces at once.
"""

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

WORD_BITS = 8 * ctypes.sizeof(ctypes.c_ulong)  # in a mask of cores


class AwakeCores:
    """Use it from one thread."""

    def __init__(self) -> None:
        self._spinners: list[_Spinner] = []

    def choose(self, threads: int) -> None:
        """Keep the cores awake from now on, if so many threads use them all: of fewer, nobody knows where they will run.

        Not in a process with a lowered priority, from whose threads the spinning ones would take a share.
        """
        for spinner in self._spinners:
            spinner.stop()
        cores = os.sched_getaffinity(0) if sys.platform == "linux" and os.nice(0) <= 0 else set[int]()
        self._spinners = [_Spinner(core) for core in cores] if 1 < len(cores) <= threads else []

    @contextmanager
    def keep(self) -> Iterator[None]:
        if not all(spinner.start() for spinner in self._spinners):
            self.choose(1)  # the system refuses, as some sandboxes do
        try:
            yield
        finally:
            for spinner in self._spinners:
                spinner.stop()


class _Spinner:
    """A thread of the C library that waits for a spin lock, and ends when it has it.

    A thread of Python might be displaced while it holds the interpreter, and would stop the whole process.
    """

    def __init__(self, core: int) -> None:
        self._libc = libc = ctypes.CDLL(None)
        libc.malloc.restype = ctypes.c_void_p
        self._lock = ctypes.c_void_p(libc.malloc(ctypes.sizeof(ctypes.c_long)))  # never freed: the thread may outlive this object
        libc.pthread_spin_init(self._lock, 0)
        self._mask = (ctypes.c_ulong * (core // WORD_BITS + 1))()
        self._mask[-1] = 1 << core % WORD_BITS
        self._thread = ctypes.c_void_p()

    def start(self) -> bool:
        """Return whether the thread spins on its core at the lowest priority. If not, stop it."""
        libc = self._libc
        libc.pthread_spin_trylock(self._lock)  # or the last thread has taken it
        if self._thread and libc.pthread_tryjoin_np(self._thread, None):
            return True  # on a busy core the last thread has not yet had the time to end
        return not (
            libc.pthread_create(ctypes.byref(self._thread), None, libc.pthread_spin_lock, self._lock)
            or libc.pthread_setschedparam(self._thread, os.SCHED_IDLE, ctypes.byref(ctypes.c_int(0)))
            or libc.pthread_setaffinity_np(self._thread, ctypes.c_size_t(ctypes.sizeof(self._mask)), self._mask)
        )

    def stop(self) -> None:
        self._libc.pthread_spin_unlock(self._lock)
