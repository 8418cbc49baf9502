"""Implement `aiprod doctor --gpu`: run each check of `checks.py` on the GPUs in a child process, and write one report.

The parent process never touches a GPU. So a check that crashes or hangs ends only the child process, and the next
check gets a new child.
"""

import hashlib
import json
import os
import platform
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod.capacity.timing.measured_gpu import MeasuredGPU
from aiprod.cli.gpu_check.processes import Child, ChildError
from aiprod.cli.gpu_check.results import FAILED, MODEL_PREFIX, PASSED, SKIPPED, SPEEDS_CHECK, Machine, Result
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import numbered, write_file

if TYPE_CHECKING:
    from aiprod.cli.gpu_check.named_model import NamedModel

CHECKER_IMPORT_PATH = f"{__name__}.checks:Checker"  # the class that the child process instantiates
TIMEOUT_SECONDS = 600.0  # for one check; compiling takes minutes
MODEL_TIMEOUT_FACTOR = 6  # a check of --model may take this many times TIMEOUT_SECONDS: it loads real weights and makes a whole video
# Matches the names of environment variables whose values the report must not show.
SECRET_VARIABLE = re.compile("KEY|TOKEN|SECRET|PASSWORD|PEPPER|CREDENTIAL", re.IGNORECASE)
MIN_SECRET_LENGTH = 6  # characters; a shorter value, such as `false`, is a setting and is not redacted


@dataclass
class Report:
    """Holds the content of the report file. The fields' names are its JSON keys, in which a GPU is a "card"."""

    machine: Machine | None = None
    fault: str | None = None  # the error that kept all checks from running, if any
    seconds: float = 0.0  # the duration of all checks so far
    checks: list[Result] = field(default_factory=list[Result])
    card: MeasuredGPU | None = None  # the speeds of the first GPU that was measured

    @property
    def has_passed(self) -> bool:
        """Whether the checks could run, and none has failed."""
        return self.fault is None and all(check.verdict != FAILED for check in self.checks)

    def add(self, result: Result) -> None:
        self.checks.append(result)
        has_speeds = result.name == SPEEDS_CHECK and result.verdict == PASSED
        if self.card is None and has_speeds:
            self.card = MeasuredGPU.model_validate(result.figures)

    def summary(self) -> str:
        counts = Counter(check.verdict for check in self.checks)
        return self.fault or ", ".join(f"{counts[verdict]} {verdict}" for verdict in (PASSED, FAILED, SKIPPED))

    def record(self) -> dict[str, Any]:
        """Return the report as a dict for JSON. The home folder, the host name and secret environment values are redacted."""
        gpu_speeds = None if self.card is None else self.card.model_dump()
        record = _redacted(asdict(self) | {"card": gpu_speeds})
        # The checksum tells a later run whether the user has edited the file.
        return record | {"checksum": _checksum(record)}


def default_report_path(usual: Path) -> Path:
    """Return the default path of the report: `usual`, or a numbered name if another file or an edited report is at that path."""
    return next(path for path in numbered(usual) if not os.path.lexists(path) or _is_unedited(path))


def _is_unedited(path: Path) -> bool:
    try:
        record = dict(json.loads(path.read_bytes()))
    except OSError, TypeError, ValueError:
        return False
    return record.pop("checksum", None) == _checksum(record)


def _checksum(record: dict[str, Any]) -> str:
    return hashlib.sha256(json.dumps(record).encode()).hexdigest()[:16]


def check_gpus(
    file: Path,
    *,
    only: str = "",
    show: Callable[[str], None],
    model: "NamedModel | None" = None,
    checker: str = CHECKER_IMPORT_PATH,
    timeout: float = TIMEOUT_SECONDS,
) -> Report:
    """Run the checks whose names contain `only` on each kind of GPU. After each check, write the file and `show` a line.

    With a `model`, only its checks and the measurement of the GPU's speeds run.
    Raises InvalidRequestError when no name contains `only`, and OSError when the file cannot be written.
    """
    report = Report()
    began = time.monotonic()

    def write() -> None:
        report.seconds = round(time.monotonic() - began, 1)
        write_file(file, json.dumps(report.record(), indent=2, ensure_ascii=False) + "\n")

    with (
        tempfile.TemporaryDirectory(prefix="aiprod-") as folder,
        closing(_CheckerProcess(checker, Path(folder), timeout, model)) as process,
    ):
        try:
            report.machine = machine = process.ask(0, "machine")
            report.fault = machine.fault
            names: list[str] = process.ask(0, "names")
        except ChildError as error:
            report.fault = f"torch could not look at the GPUs: {error}\n{error.output}".strip()
        else:
            if not (chosen := [name for name in names if only in name]):
                raise InvalidRequestError(f"--only {only!r} is part of no check's name; they are: {'; '.join(names)}", field="only")
            for result in () if report.fault else _run(process, chosen, machine, show=show):
                report.add(result)
                write()
                show(result.line())
    write()
    return report


def _run(process: "_CheckerProcess", names: list[str], machine: Machine, *, show: Callable[[str], None]) -> Iterator[Result]:
    kinds = [gpu.name for gpu in machine.cards]
    for gpu in sorted({kinds.index(kind) for kind in kinds}):
        show(f"GPU {gpu}: {kinds[gpu]}")
        for name in names:
            try:
                result: Result = process.ask(gpu, "run", name, timeout_factor=MODEL_TIMEOUT_FACTOR if name.startswith(MODEL_PREFIX) else 1)
            except ChildError as error:
                result = Result(name, FAILED, reason=str(error), details=error.output)
            if result.details:
                process.close()  # after an error its CUDA context may be broken
            yield replace(result, card=gpu)


class _CheckerProcess:
    """Runs the checker in a child process. The child starts on first use, and again after `close` or for another GPU."""

    def __init__(self, checker: str, folder: Path, timeout: float, model: "NamedModel | None") -> None:
        self._checker = checker
        self._folder = folder
        self._timeout = timeout
        self._more = () if model is None else (model,)
        self._child: Child | None = None
        self._gpu = 0

    def ask(self, gpu: int, method: str, *arguments: Any, timeout_factor: float = 1) -> Any:
        if self._child is None or gpu != self._gpu:
            self.close()
            self._child = Child(self._checker, self._folder, gpu, *self._more, log=self._folder / "log")
            self._gpu = gpu
        self._child.send(method, *arguments)
        return self._child.wait(timeout_factor * self._timeout)

    def close(self) -> None:
        if self._child is not None:
            self._child.end()
        self._child = None


def _redacted(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _redacted(each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [_redacted(each) for each in value]
    if not isinstance(value, str):
        return value
    for name, secret in os.environ.items():
        if SECRET_VARIABLE.search(name) and len(secret) >= MIN_SECRET_LENGTH:
            value = value.replace(secret, f"${name}")
    for folder, word in ((sys.prefix, "PYTHON"), (str(Path.home()), "~")):
        value = value.replace(f"{folder}/", f"{word}/") if len(folder) > 1 else value
    host = platform.node()
    return re.sub(rf"\b{re.escape(host)}\b", "HOST", value) if len(host) >= MIN_SECRET_LENGTH else value
