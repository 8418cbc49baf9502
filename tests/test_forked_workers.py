"""Workers of the tests' clusters share the fork server's imports, and start without it too."""

import os
import shlex
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.forked_workers import forking

WORKER = "import os, sys; print('wave' in sys.modules, os.environ['MARK'], sys.argv[1], flush=True)"


def run_worker(runtime_env: dict[str, str], script: Path, mark: str) -> str:
    command = [*shlex.split(runtime_env["py_executable"]), script, "--option"]
    return subprocess.check_output(command, env=os.environ | {"MARK": mark}, text=True).strip()


def test_workers_are_forked_while_the_server_runs_and_plain_after_it(tmp_path: Path) -> None:
    script = tmp_path / "worker.py"
    script.write_text(WORKER)
    with TemporaryDirectory(dir="/tmp") as folder:
        with forking(Path(folder), ["wave"]) as runtime_env:
            if not runtime_env:
                pytest.skip("workers are forked only on Linux without a GPU")
            assert run_worker(runtime_env, script, "one") == "True one --option"
            assert run_worker(runtime_env, script, "two") == "True two --option"
        assert run_worker(runtime_env, script, "three") == "False three --option"
