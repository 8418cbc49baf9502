"""Choose which forward passes step skipping leaves out, using a table that was calibrated for the model.

This is MagCache (Ma et al. 2025, https://arxiv.org/abs/2506.09045). A transformer's residual is what its blocks add
to the tokens. The residual changes little from step to step, and its magnitude follows about the same curve for all
prompts. So a table of that curve says in advance in which steps the last computed residual can be reused.
"""

import json
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Self

from pydantic import BaseModel, Field, TypeAdapter, ValidationError, model_validator

from aiprod_components.calls.skips import Skips
from aiprod_components.errors import ConfigError, shown
from aiprod_components.files.config_files import read_json

# For each sampler step, the magnitude of its residual divided by that of the previous step.
Ratios = Annotated[tuple[Annotated[float, Field(gt=0, allow_inf_nan=False)], ...], Field(min_length=2)]
Fraction = Annotated[float, Field(ge=0, le=1)]


class Magnitudes(BaseModel, frozen=True, extra="forbid"):
    """A MagCache table for one model and one number of steps, with the rule for skipping.

    - `threshold`: passes are skipped while their estimated error, summed since the last computed pass, is below this value.
    - `most_in_a_row`: the max number of consecutive skipped steps.
    - `retention`: the fraction of passes, at the start, that is never skipped. Some models switch to a second
      transformer during sampling, so there is one fraction for each transformer.
    - `conditional`: for the pass with the prompt, each step's residual magnitude relative to the previous step. The first is 1.
    - `unconditional`: the same for the unconditional pass. None: the table is for sampling without guidance.
    """

    source: str = ""  # a note on the model and the videos with which the table was calibrated
    threshold: float = Field(default=0.06, ge=0, allow_inf_nan=False)
    most_in_a_row: int = Field(default=2, ge=1)
    retention: tuple[Fraction, Fraction] = (0.2, 0.2)
    conditional: Ratios
    unconditional: Ratios | None = None

    @model_validator(mode="after")
    def _check_lengths(self) -> Self:
        if self.unconditional is not None and len(self.unconditional) != self.steps:
            raise ValueError(f"unconditional has {len(self.unconditional)} steps, and conditional {self.steps}")
        return self

    @property
    def steps(self) -> int:
        return len(self.conditional)

    @property
    def is_guided(self) -> bool:
        return self.unconditional is not None

    @property
    def min_steps(self) -> int:
        """The min number of steps that the table is valid for: three fifths of `steps`, rounded up.

        With fewer steps, the residual changes more from step to step than the table predicts.
        """
        return -(-3 * self.steps // 5)

    def choose_skips(self, guided: Sequence[bool], *, second_from: int | None = None) -> Skips:
        """Choose the skips of a sampling. `guided` says for each step whether it has an unconditional pass.

        A second transformer takes the steps from `second_from` on.
        """
        steps = len(guided)
        boundary = steps if second_from is None else second_from
        free: list[list[int]] = [[], []]  # the steps in which each pass may be skipped
        for own, retention in zip((range(boundary), range(boundary, steps)), self.retention, strict=True):
            retained = int(2 * len(own) * retention)  # in passes, two to a step
            for step in own[1:]:
                before = 2 * (step - own.start)
                if before >= retained:
                    free[0].append(step)
                if before + 1 >= retained and guided[step - 1] and guided[step]:
                    free[1].append(step)
        conditional = self._skipped(_stretch(self.conditional, steps), free[0])
        unconditional = () if self.unconditional is None else self._skipped(_stretch(self.unconditional, steps), free[1])
        return Skips(conditional, unconditional)

    def _skipped(self, ratios: Sequence[float], free: Iterable[int]) -> tuple[int, ...]:
        """Return those of the `free` steps in which the last computed magnitude is still near enough to the true one."""
        skipped: list[int] = []
        drifts: list[float] = []  # the magnitude of each step since the last computed one, relative to that one
        for step in free:
            drifts.append(ratios[step] * (drifts[-1] if drifts else 1.0))
            if len(drifts) <= self.most_in_a_row and sum(abs(1 - drift) for drift in drifts) < self.threshold:
                skipped.append(step)
            else:
                drifts.clear()
        return tuple(skipped)


def _stretch(ratios: Sequence[float], steps: int) -> list[float]:
    """Return for each of `steps` the ratio that is nearest to its place in the schedule."""
    stride = (len(ratios) - 1) / max(steps - 1, 1)
    return [ratios[round(step * stride)] for step in range(steps)]


def find_table(tables: Iterable[Magnitudes], *, steps: int, is_guided: bool) -> Magnitudes | None:
    """Return the table with the nearest number of steps among those that serve a sampling, the first of equals, or None."""
    serving = [table for table in tables if table.is_guided == is_guided and steps >= table.min_steps]
    return min(serving, key=lambda table: abs(table.steps - steps), default=None)


TABLES = TypeAdapter(tuple[Magnitudes, ...])


def read_tables(file: Path) -> tuple[Magnitudes, ...]:
    """Read a JSON list of tables. Raises ConfigError naming the file and the invalid value."""
    try:
        return TABLES.validate_python(read_json(file, error_type=ConfigError))
    except ValidationError as error:
        first_error = error.errors()[0]
        location = ".".join(map(str, first_error["loc"])) or "its content"
        problem = f"{location}: {first_error['msg']}, got {shown(first_error['input'])}"
        raise ConfigError(f"{file} is no list of tables of magnitudes ({problem}); mend it, or make one with `aiprod calibrate`") from error


@cache
def shipped_tables(file: Path) -> tuple[Magnitudes, ...]:
    """Read tables that come with this package, once."""
    return read_tables(file)


def format_tables(tables: Iterable[Magnitudes]) -> str:
    """Return the text of a file of tables, with a line for each field."""

    def lines(table: Magnitudes) -> str:
        return ",\n".join(f"    {json.dumps(name)}: {json.dumps(value)}" for name, value in table)

    return "[\n" + ",\n".join(f"  {{\n{lines(table)}\n  }}" for table in tables) + "\n]\n"
