"""Describe a feature to be measured, and run commands as a user does."""

import os
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from benchmarks.measuring import ROOT

HTTP = "HTTP"
GRPC = "gRPC"
CLIENT = "client"
HANDLE = "handle"
PYTHON = "Python API"
COMMAND = "command"
PAGE = "page"  # the requests that a page makes; the browser's own time does not count

Call = Callable[[], object]


@dataclass(frozen=True)
class Pair:
    """Our call and the bare one. Each returns a summary of its result, such as a number of bytes, and the two must be equal."""

    ours: Call
    bare: Call


Pairs = Mapping[str, Pair]  # by interface


@dataclass(frozen=True)
class Feature[Place]:
    """A row of the table. `prepare` takes a folder or a server and one of the `sizes`, which are a usual one and ten times that."""

    name: str
    unit: str
    sizes: tuple[int, ...]
    prepare: Callable[[Place, int], Pairs]
    needs_both_stores: bool = True  # false if neither the database nor the artifact store does much of its work


def run_aiprod(*arguments: object) -> str:
    """Run the command `aiprod`, and return its output."""
    return _run("aiprod.cli.main", *arguments)


def run_bare(*arguments: object) -> str:
    """Run a function of `bare_commands.py` in a new process, and return its output."""
    return _run("benchmarks.width.bare_commands", *arguments)


def _run(module: str, *arguments: object) -> str:
    # An installed program has its bytecode, and does not compile its source at each start.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    command = [sys.executable, "-m", module, *map(str, arguments)]
    done = subprocess.run(command, env=environment | {"PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{Path(command[0]).name} {' '.join(command[1:])} exited with {done.returncode}: {done.stderr}")
    return done.stdout
