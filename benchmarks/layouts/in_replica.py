"""Importing this module seats the process on a simulated card, and gives it stages that only wait.

A replica imports it before it makes its stages, because `AIPROD_ARCHITECTURE` names the record here.
"""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import psutil
import torch

from aiprod_components.architectures import ARCHITECTURES
from aiprod_components.families.base import Family
from aiprod_components.plan import Call
from aiprod_components.stage_table import SAMPLING
from aiprod_components.stages.base import Progress, Unfinished
from benchmarks.layouts.seats import CARDS, SEAT, Seat
from benchmarks.scaling.simulated_cards import Waiting, WaitingInSteps
from deployments.stage import weight_swap
from testbed.simulated_card.time_slices import compute

ARCHITECTURE = next(iter(ARCHITECTURES.values()))  # it is asked first anyway, so no family changes
FRAME_BYTES = 300_000_000  # about those of a true video, which a replica hands to a host thread

_seat = Seat.model_validate_json(os.environ[SEAT])


class OnCard(Waiting):
    """A stage that waits for its share of a card."""

    def __init__(self, place: str, card: Path) -> None:
        self._place = place
        self._card = card

    def _wait(self, call: Call[Any], *, share: float) -> None:
        compute(self._card, share * _seat.timings[self._place].card)


class Sampler(OnCard, WaitingInSteps):
    """A stage that does so in each sampler step."""


class Decoder(OnCard):
    """A stage whose answer then waits for the host."""

    def compute(self, call: Call[Any], progress: Progress) -> Unfinished[Any]:
        answer = self.run(call, progress)

        def finish(pieces: Iterator[torch.Tensor]) -> Any:
            time.sleep(_seat.timings[self._place].host)
            return answer

        return Unfinished((), finish, FRAME_BYTES)


def _make_stage(name: str, family: Family, **_: Any) -> OnCard:
    kind = Sampler if name in SAMPLING else Decoder if name == "vae_decoder" else OnCard
    return kind(f"{family.name}.{name}", _start())


@cache
def _start() -> Path:
    """Wait until the process is as old as a start takes, and return a card whose seat it holds."""
    created = psutil.Process().create_time() - psutil.boot_time()  # which is rounded to seconds
    time.sleep(max(created + _seat.start - time.clock_gettime(time.CLOCK_BOOTTIME), 0.0))
    cards = [Path(os.environ[CARDS], name) for name in _seat.cards]
    locks = {card: os.open(f"{card}.{_seat.name}", os.O_CREAT | os.O_RDWR) for card in cards}
    while True:  # Ray has counted a free seat, whose process may not have ended yet
        for card, lock in locks.items():
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return card
        time.sleep(0.1)


mock.patch.object(weight_swap, "make_stage", _make_stage).start()
