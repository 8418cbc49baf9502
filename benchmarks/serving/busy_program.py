"""Compare a video's CPU time beside a program that keeps one core busy with its time alone. Writes results/busy_program.json.

python -m benchmarks.serving.busy_program [--videos 6 --rounds 5 --forms pools,shared]
"""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from statistics import median

from aiprod.cli.serving.local_server import Server
from benchmarks.measuring import read_options, save
from benchmarks.serving.forms import BOTH, compare, distilled, post
from testbed.servers.programs import Running

FRAMES, SIDE = 9, 128


class BusyProgram:
    """Asks for so many `videos`, one after the other, in each half of a round. The stages' time to notice the program counts."""

    def __init__(self, *, videos: int) -> None:
        self._videos = videos
        self._numbers = count(3_000_000)
        self._forms: dict[str, dict[str, list[float]]] = {}

    def alone(self) -> None:
        """Do nothing, since the server is compared with itself."""

    def on(self, server: Server, *, form: str, rounds: int) -> None:
        running = Running(server.url, server.process.pid)
        own = self._forms[form] = {"alone": [], "beside": []}
        self._cpu_seconds(running, videos=1)  # warms up
        for _ in range(rounds):
            own["alone"].append(self._cpu_seconds(running, videos=self._videos))
            with _busy_program():
                own["beside"].append(self._cpu_seconds(running, videos=self._videos))

    def save(self) -> None:
        forms = {
            form: {**own, "relative": round(median(beside / alone for alone, beside in zip(own["alone"], own["beside"], strict=True)), 3)}
            for form, own in self._forms.items()
        }
        save("busy_program", {"videos": self._videos, "frames": FRAMES, "side": SIDE, "forms": forms}, packages=("ray", "torch"))
        sys.stdout.write(json.dumps(forms, indent=2) + "\n")

    def _cpu_seconds(self, server: Running, *, videos: int) -> float:
        before = server.cpu_seconds()
        for _ in range(videos):
            asyncio.run(post(server.url, distilled(next(self._numbers), frames=FRAMES, side=SIDE)))
        return round((server.cpu_seconds() - before) / videos, 3)


@contextmanager
def _busy_program() -> Iterator[None]:
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as process:
        try:
            yield
        finally:
            process.kill()


def main() -> None:
    options = read_options(__doc__, videos=6, rounds=5, forms=BOTH)
    busy = BusyProgram(videos=options.videos)
    compare([busy], forms=options.forms, rounds=options.rounds)
    busy.save()


if __name__ == "__main__":
    main()
