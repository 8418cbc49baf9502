"""Measure whether a computing thread still makes progress, in this process or on another rank, so that a hung stage is noticed."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple

import torch
import torch.distributed as dist

REPORT_SECONDS = 0.5  # a computing rank writes its activity to the ranks' TCPStore at this interval; a shorter step writes nothing
STORE_TIMEOUT = timedelta(seconds=30)


class Activity(NamedTuple):
    """A reading of one thread's activity. A counter that grows between two readings shows that the thread makes progress.

    `allocations` counts the memory allocations on the thread's GPU. It is None if the device has no such counter.
    """

    cpu_seconds: float = 0.0
    allocations: int | None = None
    is_compiling: bool = False


def watch_this_thread(count_operations: Callable[[], int | None]) -> Callable[[], Activity]:
    """Return a function that other threads can call to read the calling thread's activity.

    On macOS the CPU time is that of the whole process.
    """
    clock: Callable[[], float] = time.process_time
    if hasattr(time, "pthread_getcpuclockid"):
        clock = partial(time.clock_gettime, time.pthread_getcpuclockid(threading.get_ident()))
    return lambda: Activity(clock(), count_operations(), torch.compiler.is_compiling())


def count_allocations(memory: Any, device: torch.device) -> int | None:
    """Return how many allocations torch has made on a device, or None if it does not count them. `memory` is a module like `torch.cuda`."""
    if not hasattr(memory, "memory_stats"):
        return None
    # The allocator `backend:cudaMallocAsync` does not count, and always reports 0.
    return memory.memory_stats(device).get("allocation.all.allocated") or None


class ActivityBoard:
    """Exchanges the ranks' activity through their TCPStore.

    It opens its own connection, because the rank group's connection blocks while it waits for a slow rank.
    """

    def __init__(self, host: str, port: int) -> None:
        self._store = dist.TCPStore(host, port, timeout=STORE_TIMEOUT)  # pyright: ignore[reportPrivateImportUsage]

    @contextmanager
    def reporting(self, rank: int, device: torch.device) -> Iterator[None]:
        """Report this thread's activity until the `with` block ends."""
        memory = torch.cuda if device.type == "cuda" else None
        read = watch_this_thread(partial(count_allocations, memory, device))
        ended = threading.Event()

        def report() -> None:
            with suppress(RuntimeError):  # rank 0 has ended
                while not ended.wait(REPORT_SECONDS):
                    self._store.set(_key(rank), json.dumps(read()))

        threading.Thread(target=report, name="activity", daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def read(self, rank: int) -> Activity:
        """Return what a rank has reported last."""
        with suppress(RuntimeError):  # the group has ended
            if self._store.check([_key(rank)]):
                return Activity(*json.loads(self._store.get(_key(rank))))
        return Activity()


def _key(rank: int) -> str:
    return f"activity/{rank}"
