"""Shorten the pauses of the stage `engine` in this process."""

import pytest

from aiprod_components.architectures.remote import deletion, engine, overlaps, slots
from tests.support.components.architectures.remote.engines import SECOND


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(deletion, "FIRST_PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(slots, "COOLDOWN_SECONDS", 0.02)
    monkeypatch.setattr(overlaps, "CLOCK_SECONDS", SECOND)
