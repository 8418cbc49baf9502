"""Importing this module seats the process on a simulated GPU, and gives it stages that only wait.

A replica imports it before it makes its stages, because `AIPROD_ARCHITECTURE` names the record here.
"""

import fcntl
import os
import time
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import psutil

from aiprod_components.architectures import ARCHITECTURES
from aiprod_components.families.base import Family
from aiprod_components.stage_table import SAMPLING_STAGES
from benchmarks.layouts.on_gpus import Decoder, OnGPU, Sampler
from benchmarks.layouts.seats import GPUS, SEAT, Seat
from deployments.replica import weight_swap

ARCHITECTURE = next(iter(ARCHITECTURES.values()))  # it is asked first anyway, so no family changes

_seat = Seat.model_validate_json(os.environ[SEAT])


def _make_stage(name: str, family: Family, **_: Any) -> OnGPU:
    kind = Sampler if name in SAMPLING_STAGES else Decoder if name == "vae_decoder" else OnGPU
    return kind(_seat.timings.get(f"{family.name}.{name}"), _start())


@cache
def _start() -> list[Path]:
    """Wait until the process is as old as a start takes, and return the cards whose seat it holds."""
    created = psutil.Process().create_time() - psutil.boot_time()  # which is rounded to seconds
    time.sleep(max(created + _seat.start - time.clock_gettime(time.CLOCK_BOOTTIME), 0.0))
    gpus = [Path(os.environ[GPUS], name) for name in _seat.cards]
    locks = {gpu: os.open(f"{gpu}.{_seat.name}", os.O_CREAT | os.O_RDWR) for gpu in gpus[:: _seat.ranks]}
    while True:  # Ray has counted a free seat, whose process may not have ended yet
        for gpu, lock in locks.items():
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return gpus[gpus.index(gpu) :][: _seat.ranks]
        time.sleep(0.1)


mock.patch.object(weight_swap, "make_stage", _make_stage).start()
