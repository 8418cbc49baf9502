"""What measurements have in common: options, medians, and results with the date, the commit, the hardware and the versions."""

import json
import os
import platform
import statistics
import subprocess
import tempfile
import time
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any

from aiprod_components.devices.cores import usable_cores

ROOT = Path(__file__).parents[1]
RESULTS = Path(__file__).parent / "results"
PAGES = (ROOT / "docs/benchmarks.md", *sorted((ROOT / "benchmarks").glob("*.md")))


def read_options(description: str | None, **defaults: Any) -> Any:
    """Read the command line, which has an option for each default."""
    parser = ArgumentParser(description=description, formatter_class=RawDescriptionHelpFormatter)
    for name, default in defaults.items():
        parser.add_argument(f"--{name}", type=type(default), default=default)
    return parser.parse_args()


def save(name: str, result: Mapping[str, Any], *, packages: tuple[str, ...]) -> None:
    """Write results/NAME.json, with the versions of these packages."""
    text = json.dumps({**circumstances(*packages), **result}, indent=2)
    (RESULTS / f"{name}.json").write_text(text + "\n", encoding="utf-8")


def read(name: str) -> dict[str, Any]:
    return json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))


def measured(result: Mapping[str, Any]) -> str:
    """Return a sentence that says when and where a result was measured."""
    hardware = result["hardware"]
    return f"Measured on {result['date'][:10]} at `{result['commit'][:7]}`, on {hardware['usable_cores']} cores of {hardware['cpu']}."


def table(heads: tuple[str, ...], rows: list[tuple[Any, ...]]) -> str:
    lines = [heads, ("---",) * len(heads), *rows]
    return "\n".join("| " + " | ".join(str(cell) for cell in line) + " |" for line in lines) + "\n"


def write_part(name: str, text: str) -> None:
    """Replace what stands between `<!-- benchmarks.NAME -->` and `<!-- end -->`, in the page that has this mark."""
    mark = f"<!-- benchmarks.{name} -->"
    for page in PAGES:
        before, _, rest = page.read_text(encoding="utf-8").partition(f"{mark}\n")
        old, end, after = rest.partition("<!-- end -->")
        if end and "<!--" not in old:
            page.write_text(f"{before}{mark}\n{text}{end}{after}", encoding="utf-8")
            return
    raise ValueError(f"no page in benchmarks/ has the part {name}; add the line {mark}, and below it the line <!-- end -->")


def circumstances(*packages: str) -> dict[str, Any]:
    """Return date, commit, hardware, and the versions of Python and these packages."""
    return {
        "date": datetime.now(UTC).isoformat(timespec="seconds"),
        "commit": _git("rev-parse", "HEAD"),
        "uncommitted_changes": bool(_git("status", "--porcelain")),
        "hardware": {"cpu": _cpu_model(), "cores": os.cpu_count(), "usable_cores": usable_cores()},  # noqa: TID251
        "versions": {"python": platform.python_version(), **{name: version(name) for name in packages}},
    }


@contextmanager
def serve_running(*, cpus: int) -> Iterator[None]:
    """Run Ray Serve on a cluster of its own, without an HTTP proxy."""
    import ray
    from ray import serve

    from deployments.local.cluster import start_ray

    os.environ.update({"PYTHONPATH": str(ROOT), "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0", "RAY_USAGE_STATS_ENABLED": "0"})
    with tempfile.TemporaryDirectory(prefix="r", dir="/tmp") as folder:
        start_ray(Path(folder), num_cpus=cpus, log_to_driver=False)
        try:
            serve.start(proxy_location="Disabled")
            yield
        finally:
            serve.shutdown()
            ray.shutdown()


def medians(*works: Callable[[], Any], repeats: int, pause: float = 0.0) -> list[tuple[float, Any]]:
    """Run the functions in turns, each after a pause. Return for each the median time without the first round, and its last result."""
    rounds = [[_timed(work, pause=pause) for work in works] for _ in range(1 + repeats)]
    return [(statistics.median(seconds for seconds, _ in runs[1:]), runs[-1][1]) for runs in zip(*rounds, strict=True)]


def _timed(work: Callable[[], Any], *, pause: float) -> tuple[float, Any]:
    time.sleep(pause)
    start = time.perf_counter()
    result = work()
    return time.perf_counter() - start, result


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True).stdout.strip()


def _cpu_model() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), platform.processor())
