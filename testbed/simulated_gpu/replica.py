"""Put the real replica of a process on a simulated GPU, and watch what its thread does."""

import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import torch

from aiprod.capacity.rehearsal.meter import META
from aiprod.capacity.rehearsal.runner import outlined
from aiprod_components.families.base import Family
from aiprod_components.stages import make_stage
from deployments.replica import replica, weight_swap
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.gpu.residency import GPU
from testbed.simulated_gpu.device import CARD, FootageOf, SimulatedDevice
from testbed.simulated_gpu.timeline import Span, Timeline

SAMPLE_SECONDS = 0.01
PRODUCT = ("aiprod_components.", "deployments.")

_loading = threading.Lock()  # keeps the watcher from slowing a start down


@contextmanager
def on_simulated_gpu(timeline: Timeline, footage_of: FootageOf) -> Iterator[SimulatedDevice]:
    """Give the card to the one replica that runs in this block. It has room for all weights."""
    device = SimulatedDevice(timeline, footage_of)
    work = StageThread._work  # pyright: ignore[reportPrivateUsage]
    run = GPU.run

    def make_simulated(name: str, family: Family, **settings: Any) -> Any:
        with _loading, device.simulating_networks():
            return make_stage(name, outlined(family), **settings)

    def work_simulated(thread: StageThread) -> None:
        # In any other mode PyTorch takes attention apart before it is priced.
        with _watching(device, timeline), torch.inference_mode(), device:
            work(thread)

    def run_named(gpu: GPU, stage_id: str, *args: Any, **kwargs: Any) -> Any:
        device.stage = stage_id.rpartition(".")[2]
        return run(gpu, stage_id, *args, **kwargs)

    with (
        # `torch.get_device_module` finds it there, as it finds `torch.cuda`.
        mock.patch.object(torch, "meta", SimpleNamespace(synchronize=device.synchronize), create=True),
        mock.patch.object(replica, "granted_device", return_value=META),
        mock.patch("deployments.replica.gpu.device.total_memory", return_value=CARD.memory_gb * 1e9),
        mock.patch.object(weight_swap, "make_stage", make_simulated),
        mock.patch.object(weight_swap, "warm_up"),  # the first job does that, at its true size
        mock.patch.object(StageThread, "_work", work_simulated),
        mock.patch.object(GPU, "run", run_named),
    ):
        try:
            yield device
        finally:
            torch.get_device_module.cache_clear()


@contextmanager
def _watching(device: SimulatedDevice, timeline: Timeline) -> Iterator[None]:
    """Note where this thread is whenever the card has none of its work."""
    watched = threading.get_ident()
    has_ended = threading.Event()

    def watch(since: float) -> None:
        while not has_ended.wait(max(device.busy_until - time.monotonic(), 0) + SAMPLE_SECONDS):
            now = time.monotonic()
            with _loading:
                timeline.note(Span(since, now, device.stage, _find_function(watched)))
            since = now

    threading.Thread(target=watch, args=[time.monotonic()], daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()


def _find_function(thread: int) -> str:
    """Name the innermost function of the product that a thread is in."""
    innermost = sys._current_frames().get(thread)  # pyright: ignore[reportPrivateUsage]
    for frame, _ in traceback.walk_stack(innermost):
        code = frame.f_code
        if frame.f_globals.get("__name__", "").startswith(PRODUCT) and code.co_name.isidentifier():
            return f"{Path(code.co_filename).stem}.{code.co_name}"
    return "between calls"
