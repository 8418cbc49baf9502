"""A worker that fails is reported with its own error."""

import subprocess
import sys
from pathlib import Path

import pytest

from aiprod.cli.serving.local_server import ServerError, free_port, running_server
from aiprod.default_config import DEFAULT_CONFIG
from deployments.local.cluster import LOGS_LINK, REASON_FILE, noting_errors
from deployments.local.worker_errors import describe_failed_worker

NO_CORE = "import resource; resource.setrlimit(resource.RLIMIT_CORE, (0, 0))"
HANDLED = """
import traceback
def task():
    try:
        1 / 0
    except ZeroDivisionError:
        traceback.print_exc()
task()
"""
BREAK_WORKERS = """
import sys
if any(word.endswith("default_worker.py") for word in sys.orig_argv):
    sys.modules["ray"] = None
"""


def run_worker(code: str, log: Path) -> None:
    """Run code in place of Ray's worker script, with its stderr in the log."""
    script = log.with_name("default_worker.py")
    script.write_text(code)
    with log.open("w") as stderr:
        subprocess.run([sys.executable, "-X", "faulthandler", script], stderr=stderr, check=False)


@pytest.mark.parametrize(
    ("code", "log", "error"),
    [
        ("import os; os.absent()", "raylet.err", "AttributeError: module 'os' has no attribute"),
        (f"{NO_CORE}; import os; os.abort()", "worker-ab-01-7.err", "Aborted, File "),
    ],
)
def test_a_failed_start_names_the_workers_error(tmp_path: Path, code: str, log: str, error: str) -> None:
    (tmp_path / LOGS_LINK).mkdir()
    run_worker(code, tmp_path / LOGS_LINK / log)
    with pytest.raises(RuntimeError), noting_errors(tmp_path):
        raise RuntimeError("The actor died")
    assert f"The actor died; a worker process failed: {error}" in (tmp_path / REASON_FILE).read_text()


def test_an_error_that_the_worker_survived_is_not_its_failure(tmp_path: Path) -> None:
    run_worker(HANDLED, tmp_path / "raylet.err")
    assert describe_failed_worker(tmp_path) is None


@pytest.mark.slow
@pytest.mark.cluster
def test_a_server_whose_workers_cannot_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sitecustomize.py").write_text(BREAK_WORKERS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    said = "ready: a worker process failed: ModuleNotFoundError: import of ray halted"
    with pytest.raises(ServerError, match=said), running_server(DEFAULT_CONFIG, port=free_port(), data=tmp_path / "data"):
        pass
