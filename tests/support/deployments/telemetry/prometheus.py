"""Runs Debian's Prometheus with given targets."""

import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from aiprod.cli.serving.local_server import free_port
from tests.support.loopback import LOOPBACK

needs_prometheus = pytest.mark.skipif(shutil.which("prometheus") is None, reason="Debian's prometheus is not installed")
needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool (Debian's prometheus) is not installed")


@dataclass(frozen=True)
class Prometheus:
    """One that runs."""

    url: str

    def query(self, expression: str) -> list[dict[str, Any]]:
        """The vector: `metric` and `value` of each."""
        return self._ask("query", {"query": expression})["result"]

    def targets(self) -> dict[str, str]:
        """Each job's health, up or unknown, or why it is down."""
        return {target["labels"]["job"]: target["lastError"] or target["health"] for target in self._ask("targets")["activeTargets"]}

    def wait(self, until: Callable[["Prometheus"], object], *, seconds: float = 60) -> bool:
        deadline = time.monotonic() + seconds
        while not (happened := bool(until(self))) and time.monotonic() < deadline:
            time.sleep(0.2)
        return happened

    def _ask(self, what: str, parameters: Mapping[str, str] | None = None) -> Any:
        answer = httpx2.get(f"{self.url}/api/v1/{what}", params=parameters, **LOOPBACK, timeout=30)
        assert answer.status_code == 200, answer.text
        return answer.json()["data"]


@contextmanager
def reading(folder: Path, targets: Mapping[str, str], *, seconds: int = 5, rules: Any = None) -> Iterator[Prometheus]:
    """Reads HOST:PORT/metrics of each target (by its job's name) and evaluates `rules`, every so many seconds."""
    scrapes = [{"job_name": name, "static_configs": [{"targets": [place]}]} for name, place in targets.items()]
    times = dict.fromkeys(("scrape_interval", "scrape_timeout", "evaluation_interval"), f"{seconds}s")
    config = {"global": times, "scrape_configs": scrapes, "rule_files": ["rules.yaml"]}
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules or {"groups": []}))
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
    place = f"127.0.0.1:{free_port()}"
    options = [f"--config.file={folder / 'prometheus.yaml'}", f"--storage.tsdb.path={folder / 'data'}", f"--web.listen-address={place}"]
    process = subprocess.Popen(["prometheus", "--log.level=error", *options])
    try:
        prometheus = Prometheus(f"http://{place}")
        deadline = time.monotonic() + 60
        while not _is_ready(prometheus.url):
            assert process.poll() is None and time.monotonic() < deadline, "Prometheus does not start"
            time.sleep(0.1)
        yield prometheus
    finally:
        process.terminate()
        process.wait(30)


def _is_ready(url: str) -> bool:
    try:
        return httpx2.get(f"{url}/-/ready", **LOOPBACK, timeout=5).status_code == 200
    except httpx2.HTTPError:
        return False


# What Ray exports besides, of which test_scraping.py sees those that a machine without a GPU has.
RAYS = {
    "ray_serve_num_http_requests_total",
    "ray_object_store_memory",
    "ray_node_mem_used",
    "ray_node_cpu_utilization",
    "ray_node_gpus_utilization",
    "ray_node_gram_used",
}
