"""Define the results of `aiprod doctor --gpu`. The command runs its checks in a child process, which sends these records back.

The names of the fields and of the checks are written to the JSON report, which calls a GPU a "card".
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

# The values of `Result.verdict`.
PASSED = "passed"
FAILED = "failed"
SKIPPED = "skipped"
SPEEDS_CHECK = "card speeds"  # the name of the check that measures a GPU's speeds; its `Result.figures` hold a `MeasuredGPU`
MODEL_PREFIX = "model "  # the prefix of the names of the checks for --model
INDENT = 10 * " "  # for the continuation lines of a summary


@dataclass(frozen=True)
class GPU:
    """Describes one GPU. `capability` is its CUDA compute capability."""

    name: str
    memory_gb: float | None = None
    capability: str | None = None


@dataclass(frozen=True)
class Machine:
    """Describes the machine on which the checks run."""

    system: str  # the operating system
    versions: Mapping[str, str | None]  # by package; None if the package is missing
    variables: Mapping[str, str]  # the environment variables that affect GPUs
    cards: tuple[GPU, ...] = ()  # its GPUs
    fault: str | None = None  # why torch cannot use a GPU


@dataclass(frozen=True)
class Result:
    """Holds the outcome of one check.

    verdict            PASSED, FAILED or SKIPPED
    card               the index of the GPU in `Machine.cards`
    reference          the label of the plain computation that the check compares with
    errors             the relative error of each named result against that reference
    seconds            the total time of a run after warm-up; `seconds_by_result` has the time of each named result
    first_seconds      the total time of the first run, which includes compiling
    reason             why the check failed or was skipped
    details            a traceback, or the last output of a process that has ended
    summary            for a check that measures something and compares nothing: its findings in words
    figures            the same findings as JSON
    """

    name: str
    verdict: str
    card: int = 0
    reference: str | None = None
    tolerance: float | None = None
    errors: Mapping[str, float | None] = field(default_factory=dict[str, float | None])
    seconds: float | None = None
    seconds_by_result: Mapping[str, float] = field(default_factory=dict[str, float])
    first_seconds: float | None = None
    reference_seconds: float | None = None
    reason: str | None = None
    details: str | None = None
    summary: str | None = None
    figures: Mapping[str, Any] = field(default_factory=dict[str, Any])

    def line(self) -> str:
        if self.reason is not None:
            return f"{self.verdict:8}{self.name}: {self.reason}"
        if self.summary is not None:
            return f"{self.verdict:8}{self.name}: {self.summary}".replace("\n", f"\n{INDENT}")
        error = max(each or 0.0 for each in self.errors.values())
        times = f"{1000 * (self.seconds or 0):.2f} ms; {self.reference}: {1000 * (self.reference_seconds or 0):.2f} ms"
        return f"{self.verdict:8}{self.name}: error {error:.1e}, {times}"
