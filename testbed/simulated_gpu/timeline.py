"""Note when a simulated GPU works and what its host does meanwhile, in files that processes share."""

import fcntl
import json
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

COMPUTING = "computing"
NO_CALL = "no call is ready"


class Span(NamedTuple):
    """A time, by the monotonic clock, in which a stage is `COMPUTING` or its thread is in a function."""

    began: float
    ended: float
    stage: str
    activity: str

    def overlap(self, began: float, ended: float) -> float:
        return max(min(self.ended, ended) - max(self.began, began), 0.0)


class Timeline:
    """The queue of one card. Work runs in the order of its booking, whichever process books it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._spans = folder / "spans.jsonl"
        self._stretch = folder / "stretch"
        self._free_at = folder / "free_at"

    def reset(self, *, stretch: float) -> None:
        """Begin without any work."""
        self.folder.mkdir(parents=True, exist_ok=True)
        self._spans.write_text("")
        _write_number(self._free_at, 0.0)
        self.set_stretch(stretch)

    def set_stretch(self, stretch: float) -> None:
        """Let work that is booked from now on take so many times its seconds."""
        _write_number(self._stretch, stretch)

    def book(self, seconds: float, *, stage: str) -> float:
        """Queue work, and return when it will end."""
        with self._free_at.open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            began = max(float(file.read()), time.monotonic())
            ended = began + seconds * float(self._stretch.read_text())
            file.seek(0)
            file.write(f"{ended:24.6f}")
        self.note(Span(began, ended, stage, COMPUTING))
        return ended

    def note(self, span: Span) -> None:
        with self._spans.open("a") as file:
            file.write(json.dumps(span) + "\n")

    def read(self) -> list[Span]:
        *whole_lines, _ = self._spans.read_text().split("\n")
        return [Span(*json.loads(line)) for line in whole_lines]


def _write_number(file: Path, number: float) -> None:
    part = file.with_suffix(".part")
    part.write_text(str(number))
    part.replace(file)


def explain_idle(spans: Sequence[Span], began: float, ended: float) -> dict[str, float]:
    """Return the seconds of a window in which the card did not compute, by cause, the largest first."""
    on_host = [span for span in spans if span.activity != COMPUTING]
    causes = defaultdict[str, float](float)
    for start, end in _find_gaps(spans, began, ended):
        inside = [(span, seconds) for span in on_host if (seconds := span.overlap(start, end))]
        explained = sum(seconds for _, seconds in inside)
        share = (end - start) / max(explained, end - start)  # several processes may have worked at once
        for span, seconds in inside:
            causes[f"{span.stage}: {span.activity}"] += share * seconds
        causes[NO_CALL] += end - start - share * explained
    return dict(sorted(causes.items(), key=lambda cause: -cause[1]))


def _find_gaps(spans: Sequence[Span], began: float, ended: float) -> Iterator[tuple[float, float]]:
    free_from = began
    for span in sorted(spans):
        if span.activity == COMPUTING and span.overlap(began, ended):
            if span.began > free_from:
                yield free_from, span.began
            free_from = span.ended
    if free_from < ended:
        yield free_from, ended
