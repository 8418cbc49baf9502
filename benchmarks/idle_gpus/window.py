"""Keep a server's queue full, and measure from one completed video to a later one."""

import time
from typing import Any, TypedDict

from benchmarks.idle_gpus.server import SimulatedServer
from benchmarks.idle_gpus.workloads import Workload
from testbed.simulated_gpu.timeline import COMPUTING, explain_idle

POLL_SECONDS = 0.5
TIMEOUT_SECONDS = 1800  # for one video
MIN_CAUSE = 0.005  # seconds a video; smaller ones are not listed


class Figures(TypedDict):
    """What a window showed. The idle time is that of the busiest `card`, in seconds for each video."""

    videos: int
    seconds: float
    card: str
    idle_share: float
    idle_causes: dict[str, float]
    cpu_seconds_a_video: float
    peak_gb: float
    before_gb: float


class Clients:
    """Clients that each ask for another video as soon as they have one."""

    def __init__(self, server: SimulatedServer, workload: Workload, *, count: int) -> None:
        self._http = server.http
        self._workload = workload
        self._count = count
        self._waiting: list[str] = []
        self._asked_at = time.monotonic()

    def poll(self) -> int:
        """Fill the queue, wait a moment, and return how many videos were completed. Raises RuntimeError."""
        while len(self._waiting) < self._count:
            self._waiting.append(self._ask("POST", json=self._workload.make_request())["id"])
            self._asked_at = time.monotonic()
        if time.monotonic() - self._asked_at > TIMEOUT_SECONDS:
            raise RuntimeError(f"no video was completed in {TIMEOUT_SECONDS} s")
        time.sleep(POLL_SECONDS)
        for video in self._ask("GET", params={"limit": 4 * self._count})["data"]:
            if video["id"] in self._waiting and video["status"] in ("completed", "failed"):
                _check(self._ask("GET", f"/{video['id']}"))
                self._waiting.remove(video["id"])
        return self._count - len(self._waiting)

    def leave(self) -> None:
        """Delete the unfinished videos, the newest first, so that none of them begins."""
        while self._waiting:
            self._ask("DELETE", f"/{self._waiting.pop()}")

    def _ask(self, method: str, path: str = "", **settings: Any) -> dict[str, Any]:
        answer = self._http.request(method, f"/v1/videos{path}", **settings)
        if answer.is_error:
            raise RuntimeError(f"the server answered {answer.status_code}: {answer.text}")
        return answer.json()


def _check(video: dict[str, Any]) -> None:
    if video["status"] == "failed":
        raise RuntimeError(f"a video failed: {video['error']}")
    if cached := [receipt["step"] for receipt in video["stages"] if receipt["cache_hit"]]:
        raise RuntimeError(f"steps were found in the cache, so their work is not measured: {cached}")


def measure(server: SimulatedServer, workload: Workload, *, stretch: float, seconds: float, jobs: int) -> Figures:
    """Measure from the first completed video to the next one that is at least `seconds` later."""
    before = server.read_usage()
    clients = Clients(server, workload, count=jobs)
    _make_first_video(server, clients, stretch=stretch)
    began = time.monotonic()
    usages = [server.read_usage()]
    videos = 0
    while True:
        completed = clients.poll()
        videos += completed
        usages.append(server.read_usage())
        ended = time.monotonic()
        if completed and ended - began >= seconds:
            break
    clients.leave()
    idle = {name: explain_idle(gpu.read(), began, ended) for name, gpu in server.cards.items()}
    busiest = min(idle, key=lambda name: sum(idle[name].values()))
    causes = {cause: round(total / videos, 3) for cause, total in idle[busiest].items()}
    return Figures(
        videos=videos,
        seconds=round(ended - began, 1),
        card=busiest,
        idle_share=round(sum(idle[busiest].values()) / (ended - began), 4),
        idle_causes={cause: each for cause, each in causes.items() if each >= MIN_CAUSE},
        cpu_seconds_a_video=round((usages[-1].cpu_seconds - usages[0].cpu_seconds) / videos, 1),
        peak_gb=round(max(usage.memory for usage in usages) / 1e9, 2),
        before_gb=round(before.memory / 1e9, 2),
    )


def _make_first_video(server: SimulatedServer, clients: Clients, *, stretch: float) -> None:
    """Warm the server up. To save time, nothing is stretched until the decoder begins."""
    gpus = server.cards.values()
    for gpu in gpus:
        gpu.reset(stretch=min(stretch, 1))
    completed = 0
    while not any(span.stage == "vae_decoder" and span.activity == COMPUTING for gpu in gpus for span in gpu.read()):
        completed += clients.poll()
    for gpu in gpus:
        gpu.set_stretch(stretch)
    while not completed:
        completed = clients.poll()
