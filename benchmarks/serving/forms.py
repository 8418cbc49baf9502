"""The two forms of the server, and the order in which measurements compare them with one process."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Protocol

import httpx2
import yaml

from aiprod.cli.serving.local_server import Server, free_port, running_server
from benchmarks.measuring import ROOT
from benchmarks.serving.whole_pipeline import ROUTE
from deployments.config.defaults import MAX_BATCH_SIZE, SHARED, SHARED_BUILDER

FORMS = {"pools": "a deployment for each stage", "shared": "a shared process"}
BOTH = ",".join(FORMS)


class Comparison(Protocol):
    """A measurement of servers against one process."""

    def alone(self) -> None:
        """Measure one round in one process, while no server runs."""
        ...

    def on(self, server: Server, *, form: str, rounds: int) -> None:
        """Measure all rounds on a server; `form` is its title."""
        ...


def compare(comparisons: Sequence[Comparison], *, forms: str, rounds: int, patience: float = 600.0) -> None:
    """Start each of the `forms` (names with commas between them) once.

    The rounds of one process lie before, between and after the servers, since the machine's speed drifts.
    """
    names = forms.split(",")
    if not set(names) <= set(FORMS) or rounds < 1:
        raise SystemExit(f"--forms takes some of {BOTH}, and at least one round is needed; got {forms} and {rounds}")
    gaps = [round(number * len(names) / max(rounds - 1, 1)) for number in range(rounds)]
    for gap in range(len(names) + 1):
        for comparison in list(comparisons) * gaps.count(gap):
            comparison.alone()
        if gap < len(names):
            with _serving(names[gap], patience=patience) as server:
                for comparison in comparisons:
                    comparison.on(server, form=FORMS[names[gap]], rounds=rounds)


def config_of(form: str) -> dict[str, Any]:
    """Return serve_config.yaml as it is, or with its stages in one process."""
    config = yaml.safe_load((ROOT / "serve_config.yaml").read_text(encoding="utf-8"))
    if form == "shared":
        family = config["applications"][0]
        stages = {"name": SHARED, "user_config": {"threads": "auto", "batch": MAX_BATCH_SIZE}, "ray_actor_options": {"num_cpus": 1}}
        family |= {"import_path": SHARED_BUILDER, "args": {"families": [family["args"]]}, "deployments": [stages]}
    return config


@contextmanager
def _serving(form: str, *, patience: float) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder:
        (path := Path(folder) / "serve_config.yaml").write_text(yaml.safe_dump(config_of(form)), encoding="utf-8")
        with running_server(path, port=free_port(), start_timeout=patience, data=Path(folder) / "data") as server:
            yield server


def distilled(number: int, *, frames: int, side: int) -> dict[str, Any]:
    """Return a request with a prompt and a seed of its own, since the server caches results."""
    prompt = f"a red ball moves right {number}"
    return {"prompt": prompt, "seed": number, "width": side, "height": side, "num_frames": frames, "pipeline": "distilled"}


async def post(url: str, fields: dict[str, Any]) -> None:
    async with httpx2.AsyncClient(timeout=None, trust_env=False, verify=False) as client:  # no TLS, so no certificates to load each time
        (await client.post(url + ROUTE, json=fields)).raise_for_status()
