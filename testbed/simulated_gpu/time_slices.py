"""A stand-in for a GPU that several processes use: all that have work advance at the same speed.

Its state is a file. Changing from one process to another costs nothing, unlike on a real GPU.
"""

import fcntl
import json
import time
import uuid
from collections.abc import Mapping
from pathlib import Path


def advance(work: Mapping[str, float], seconds: float) -> dict[str, float]:
    """Return what is left of each piece of work after so many seconds of the card."""
    left = dict(work)
    while left:
        minimum = min(left.values())
        if minimum * len(left) > seconds:
            return {name: own - seconds / len(left) for name, own in left.items()}
        seconds -= minimum * len(left)
        left = {name: own - minimum for name, own in left.items() if own > minimum}
    return left


def compute(gpu: Path, seconds: float) -> None:
    """Wait until the card has given this thread so many seconds."""
    name = uuid.uuid4().hex
    work = _update(gpu, {name: seconds})
    while name in work:
        time.sleep(sum(min(each, work[name]) for each in work.values()))  # unless more work comes
        work = _update(gpu, {})


def _update(gpu: Path, added: Mapping[str, float]) -> dict[str, float]:
    with gpu.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        since, before = json.loads(file.read() or "[0, {}]")
        now = time.monotonic()
        work = {**advance(before, now - since), **added}
        file.truncate(0)
        json.dump([now, work], file)
    return work
