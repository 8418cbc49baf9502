"""Run Python in a fresh process, without the settings of threads and of the hub that tests have."""

import os
import subprocess
import sys

REPLACED = ("OMP_", "GOMP_", "MKL_", "HF_")
HANG_SECONDS = 400


def user_environment(**variables):
    kept = {name: value for name, value in os.environ.items() if not name.startswith(REPLACED)}
    return kept | {name: str(value) for name, value in variables.items()}


def run_fresh(script, *arguments, **variables):
    """Run a script that must succeed, and return the ended process with its output."""
    ended = subprocess.run(
        [sys.executable, "-c", script, *map(str, arguments)],
        env=user_environment(**variables),
        capture_output=True,
        text=True,
        timeout=HANG_SECONDS,
        check=False,
    )
    assert ended.returncode == 0, ended.stderr
    return ended
