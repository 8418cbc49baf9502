"""One Wan with random weights, served by plain diffusers behind FastAPI, by SGLang and by AIPROD, one after the other on the same cores.

All get the same requests by OpenAI's Videos API, and compute in float32. Times are from the request to the downloaded file:

    one       a video on an idle server
    many      several, asked for at once
    behind    a short video, asked for while a long one is being made

No request is asked twice. A server is measured only if it makes the frames that diffusers makes. Writes results/rivals.json.

python -m benchmarks.rivals --sglang ENV/bin/sglang [--size 160x160 --repeats 3 --many 3 --only sglang,stages --folder FOLDER]

Without --sglang the others are measured. FOLDER keeps the model and the servers' logs. docs/rivals.md says how to install SGLang.
"""

import io
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import av
import httpx2
import numpy as np

from aiprod_components.architectures.diffusers.kinds import WAN_NEGATIVE
from aiprod_components.media.colours import as_rgb
from benchmarks.measuring import read_options, save
from benchmarks.rivals.figures import REFERENCE, side_by_side
from benchmarks.rivals.model import TRANSFORMER, write_model
from benchmarks.rivals.servers import Running, aiprod, plain_diffusers, sglang

Fields = Mapping[str, Any]
VIDEO: Fields = {"num_frames": 17, "num_inference_steps": 4, "guidance_scale": 5.0, "negative_prompt": WAN_NEGATIVE}
CHECKED: Fields = {**VIDEO, "num_frames": 5}
SHORT: Fields = {**CHECKED, "num_inference_steps": 2}
LONG: Fields = {**VIDEO, "num_frames": 33, "num_inference_steps": 8}
# What a server would make that saved passes.
LESS_WORK: dict[str, Fields] = {"a step fewer": {"num_inference_steps": 3}, "no guidance": {"guidance_scale": 1.0}}
SAME = "the same request"
HEAD_START = 1.0  # seconds by which the long video is asked for earlier


class Client:
    """Asks one server for videos. Each has a prompt and a seed of its own, since servers cache results."""

    def __init__(self, server: Running, *, size: str) -> None:
        self._http = httpx2.Client(base_url=server.url, timeout=60, trust_env=False)
        self._fields, self._numbers = {"size": size, **server.fields}, count(1)

    def ask(self, fields: Fields, *, number: int | None = None) -> str:
        """Create a video, and return its route."""
        number = next(self._numbers) if number is None else number
        answer = self._http.post(
            "/v1/videos", json={"prompt": f"a red ball moves right {number}", "seed": number, **fields, **self._fields}
        )
        if not answer.is_success:
            raise RuntimeError(f"{answer.url} answered {answer.status_code}: {answer.text}")
        return f"/v1/videos/{answer.json()['id']}"

    def wait(self, route: str, *, due: float) -> bytes:
        """Return a video's file. Polls take the server's cores, so they are frequent only around the time when it is `due`."""
        while (video := self._http.get(route).raise_for_status().json())["status"] != "completed":
            if video["status"] == "failed":
                raise RuntimeError(f"{route} failed: {video.get('error')}")
            time.sleep(min(0.03 + 0.2 * abs(due - time.perf_counter()), 0.5))
        return self._http.get(f"{route}/content").raise_for_status().content

    def seconds_of(self, videos: Sequence[Fields], *, expected: float) -> float:
        """Ask for videos at once, and return the seconds until all are here."""
        began = time.perf_counter()
        for route in [self.ask(fields) for fields in videos]:
            self.wait(route, due=began + expected)
        return time.perf_counter() - began

    def frames_of(self, fields: Fields) -> np.ndarray:
        """Return the frames of a video whose prompt and seed are the same each time."""
        with av.open(io.BytesIO(self.wait(self.ask(fields, number=0), due=0)), "r") as file:
            return np.stack([as_rgb(frame).to_ndarray() for frame in file.decode(video=0)]).astype(float)


def main() -> None:
    options = read_options(__doc__, sglang="", folder="", only="", size="160x160", repeats=3, many=3)
    folder = Path(options.folder or tempfile.mkdtemp(prefix="rivals-")).absolute()
    servers: dict[str, Callable[[Path, Path], AbstractContextManager[Running]]] = {
        REFERENCE: plain_diffusers,
        **({"sglang": partial(sglang, program=Path(options.sglang).absolute())} if options.sglang else {}),
        "stages": partial(aiprod, is_shared=False),
        "shared": partial(aiprod, is_shared=True),
    }
    chosen: list[str] = options.only.split(",") if options.only else list(servers)
    if unknown := set(chosen) - set(servers):
        sys.exit(f"--only has {', '.join(sorted(unknown))}; it takes {', '.join(servers)}, and sglang needs --sglang PROGRAM")
    model, figures = write_model(folder), dict[str, dict[str, Any]]()
    references = folder / f"references-{options.size}.npz"
    for name in [name for name in servers if name in chosen or (name == REFERENCE and not references.exists())]:
        with servers[name](model, Path(tempfile.mkdtemp(prefix=f"{name}-", dir=folder))) as server:
            client = Client(server, size=options.size)
            frames = client.frames_of(CHECKED)
            if name == REFERENCE:
                others: dict[str, Any] = {how: client.frames_of({**CHECKED, **less}) for how, less in LESS_WORK.items()}
                np.savez(references, allow_pickle=False, **{SAME: frames}, **others)
            differences = check_frames(frames, dict(np.load(references)), server=name)
            if name in chosen:
                figures[name] = {"differences": differences, **_measure(client, server, repeats=options.repeats, many=options.many)}
                sys.stdout.write(f"{name}: {json.dumps(figures[name])}\n")
                sys.stdout.flush()
    sys.stdout.write(side_by_side(figures))
    if not options.only:
        asked = {"size": options.size, "many": options.many, "video": VIDEO, "short": SHORT, "long": LONG, "transformer": TRANSFORMER}
        version = options.sglang and subprocess.run([options.sglang, "version"], capture_output=True, text=True, check=True).stdout
        save("rivals", {**asked, "sglang": version.partition("\n")[0], "servers": figures}, packages=("ray", "torch", "diffusers"))


def check_frames(frames: np.ndarray, references: Mapping[str, np.ndarray], *, server: str) -> dict[str, float]:
    """Return how far frames are from each video of diffusers: the root mean square, in levels of 255.

    Raises RuntimeError unless they are nearest to that of the same request. Samplers and encoders differ a little, so none is equal.
    """
    if frames.shape != references[SAME].shape:
        raise RuntimeError(f"{server} made frames of the shape {frames.shape}, and diffusers of {references[SAME].shape}")
    differences = {how: round(float(np.sqrt(np.mean((frames - each) ** 2))), 2) for how, each in references.items()}
    if any(differences[how] <= differences[SAME] for how in LESS_WORK):
        raise RuntimeError(f"{server} does other work than diffusers; its frames differ from diffusers' by {differences}")
    return differences


def _measure(client: Client, server: Running, *, repeats: int, many: int) -> dict[str, Any]:
    """Return the median of each figure, and all rounds."""
    one = client.seconds_of([VIDEO], expected=0)  # warms up
    together, behind, rounds = many * one, one / 4, list[dict[str, float]]()
    for _ in range(repeats):
        before = server.cpu_seconds()
        one = client.seconds_of([VIDEO], expected=one)
        cpu = server.cpu_seconds() - before
        together = client.seconds_of([VIDEO] * many, expected=together)
        began, long = time.perf_counter(), client.ask(LONG)
        time.sleep(HEAD_START)
        behind = client.seconds_of([SHORT], expected=behind)
        client.wait(long, due=0)
        both = time.perf_counter() - began
        rounds.append({"one": one, "cpu_of_one": cpu, "videos_an_hour": 3600 * many / together, "behind": behind, "long_and_short": both})
    medians = {name: round(statistics.median(each[name] for each in rounds), 2) for name in rounds[0]}
    return {**medians, "rounds": [{name: round(value, 2) for name, value in each.items()} for each in rounds]}


if __name__ == "__main__":
    main()
