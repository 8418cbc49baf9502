"""Ask a server for videos by OpenAI's Videos API, and time them from the request to the downloaded file."""

import io
import time
from itertools import count
from statistics import mean

import av
import httpx2
import numpy as np

from aiprod_components.media.readers.colours import as_rgb
from testbed.models.wide_wans import Fields, Video
from testbed.servers.programs import Fast, Running

SHORT = Video("64x64", frames=5, steps=2)
HEAD_START = 1.0  # seconds by which the long video is asked for earlier


class Client:
    """Asks one server. Each video has a prompt and a seed of its own, since servers cache results."""

    def __init__(self, server: Running) -> None:
        self.server = server
        # A server that wakes up closes its old connections.
        self._http = httpx2.Client(base_url=server.url, timeout=60, trust_env=False, limits=httpx2.Limits(keepalive_expiry=1))
        self._numbers = count(1)
        self._last_rounds: dict[tuple[str, ...], float] = {}  # seconds, by the names of their fields

    def fetch_frames(self, fields: Fields) -> np.ndarray:
        _, content = self._wait(self._ask(fields))
        with av.open(io.BytesIO(content), "r") as file:
            return np.stack([as_rgb(frame).to_ndarray() for frame in file.decode(video=0)])

    def time_round(self, video: Video, *, many: int, fast: Fast | None = None) -> dict[str, float]:
        """Ask for videos at once. Return the throughput, and for one video the CPU seconds, its stages' seconds and its skipped passes."""
        fields = {**video.fields(), **(fast.fields if fast else {})}
        kind = tuple(fields)
        cpu_before = self.server.cpu_seconds()
        began = time.perf_counter()
        routes = [self._ask(fields) for _ in range(many)]
        documents = [self._wait(route, due=began + self._last_rounds.get(kind, 0.0))[0] for route in routes]
        self._last_rounds[kind] = time.perf_counter() - began
        figures = {
            "videos_an_hour": 3600 * many / self._last_rounds[kind],
            "cpu_seconds": (self.server.cpu_seconds() - cpu_before) / many,
            **{stage: mean(seconds) for stage, seconds in self.server.stage_seconds(documents).items()},
            **({"skipped_passes": fast.count_skipped(documents)} if fast else {}),
        }
        return {name: round(value, 2) for name, value in figures.items()}

    def time_short_video(self, *, behind: Video) -> float:
        """Return the seconds of a short video that is asked for while a long one is being made."""
        began = time.perf_counter()
        self._wait(self._ask(SHORT.fields()))  # warms up for its shape
        alone = time.perf_counter() - began
        long = self._ask(behind.fields())
        time.sleep(HEAD_START)
        began = time.perf_counter()
        self._wait(self._ask(SHORT.fields()), due=began + alone)
        seconds = time.perf_counter() - began
        if self._get(long).json()["status"] != "completed":
            self._http.delete(long).raise_for_status()
        return round(seconds, 2)

    def _ask(self, fields: Fields) -> str:
        """Create a video, and return its route."""
        number = next(self._numbers)
        body = {"prompt": f"a red ball moves right {number}", "seed": number, **fields, **self.server.fields}
        answer = self._http.post("/v1/videos", json=body)
        if not answer.is_success:
            raise RuntimeError(f"{answer.url} answered {answer.status_code}: {answer.text}")
        return f"/v1/videos/{answer.json()['id']}"

    def _wait(self, route: str, *, due: float = 0.0) -> tuple[Fields, bytes]:
        """Return a video's document and file. Polls take the server's cores, so they are frequent only around the time when it is `due`."""
        while (video := self._get(route).json())["status"] != "completed":
            if video["status"] == "failed":
                raise RuntimeError(f"{route} failed: {video.get('error')}")
            time.sleep(min(0.1 + 0.1 * abs(due - time.perf_counter()), 0.5))
        return video, self._get(f"{route}/content").content

    def _get(self, route: str) -> httpx2.Response:
        return self._http.get(route).raise_for_status()
