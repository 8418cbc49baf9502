"""Importing this lets two numbers of steps harm the miniature's denoiser. Only the workers of a cluster import it: see `harmful.py`."""

import os
import threading
from pathlib import Path

import torch

from aiprod_components.architectures.aiprod.denoiser import Denoiser
from tests.support.deployments.faults.harmful_steps import KILLING_STEPS, LOSING_STEPS

_step = Denoiser.step
_is_lost = threading.Event()


def _harmed_step(self, states):
    totals = {state.total for state in states}
    if KILLING_STEPS in totals:
        os._exit(1)
    was_lost = Path(os.environ["AIPROD_DATA"]) / "device-was-lost"
    if LOSING_STEPS in totals and not was_lost.exists():
        was_lost.touch()
        _is_lost.set()
    if _is_lost.is_set():  # as on a GPU, for as long as the process lives
        raise torch.AcceleratorError("CUDA error: an illegal memory access was encountered")
    return _step(self, states)


Denoiser.step = _harmed_step
