"""Read times.yaml, the timings from which the capacity planner predicts a server's speed.

The file says how long each stage takes, how long it takes to send a call to a stage (a "hop"), and how much stages slow
down when they share CPU cores.

Times depend on units of work. One unit is one token that passes once through the denoiser. A call has
`forward passes * tokens * token_cost` units, where `token_cost` is the cost of a token in the call's network, relative
to the denoiser. In the response of `POST /v1/plans`, a `cost` of 1 means 1,000 units.
"""

from collections.abc import Mapping
from itertools import pairwise
from typing import Annotated

import numpy as np
from pydantic import Field, model_validator

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.written_values import Strict

Seconds = Annotated[float, Field(ge=0, allow_inf_nan=False)]
Amount = Annotated[float, Field(gt=0, allow_inf_nan=False)]  # a positive number: units of work, or seconds


class StageTime(Strict):
    """The duration of a call on a device of its own.

    It is either linear in the call's units of work (`seconds_per_call` and `seconds_per_unit`), or interpolated
    between measured `points`, each a pair of units and seconds. Outside the range of the points, time is
    proportional to the units.
    `spread` is the standard deviation of the logarithm of a call's duration.
    `seconds_per_batch` is the part of each sampler step that a batch pays only once, however many requests it has.
    With 0, batching gains nothing.
    `host` is the time of the call's CPU work, such as encoding the video file.
    """

    seconds_per_unit: Seconds = 0.0
    seconds_per_call: Seconds = 0.0
    seconds_per_batch: Seconds = 0.0
    points: tuple[tuple[Amount, Amount], ...] = ()
    spread: float = Field(default=0.0, ge=0, le=3)
    host: "StageTime | None" = None

    @model_validator(mode="after")
    def _takes_time(self) -> "StageTime":
        is_linear = bool(self.seconds_per_unit + self.seconds_per_call)
        if bool(self.points) == is_linear:
            raise ValueError("a stage needs either points, or seconds_per_unit, seconds_per_call or both")
        if any(before >= after for (before, _), (after, _) in pairwise(self.points)):
            listed = ", ".join(f"{units:g}" for units, _ in self.points)
            raise ValueError(f"points must have increasing units of work, got {listed}")
        return self

    def seconds(self, units: float) -> float:
        """Return the mean duration of a call with this many units of work."""
        if not self.points:
            return self.seconds_per_call + self.seconds_per_unit * units
        measured_units, measured_seconds = zip(*self.points, strict=True)
        # Outside the measured range, take the time at the nearest end, and scale it in proportion to the units.
        clamped_units = min(max(units, measured_units[0]), measured_units[-1])
        return float(np.interp(clamped_units, measured_units, measured_seconds)) * units / clamped_units

    def host_seconds(self, units: float) -> float:
        return 0.0 if self.host is None else self.host.seconds(units)


class Hop(Strict):
    """Time to send a call to its stage, with its inputs."""

    seconds: Seconds = 0.0
    seconds_per_megabyte: Seconds = 0.0

    def of(self, size: int) -> float:
        """Return the seconds for inputs of `size` bytes."""
        return self.seconds + self.seconds_per_megabyte * size / 1e6


class Overhead(Strict):
    """The seconds of a job outside its steps.

    `before` pass until a dispatcher can claim it, `held` while it occupies a dispatcher's slot, and `after` from
    its end until the client knows.
    """

    before: Seconds = 0.0
    held: Seconds = 0.0
    after: Seconds = 0.0


class Contention(Strict):
    """How stages slow down that want more cores than their machine has: to `(cores / wanted) ** exponent` of their speed.

    With 1 they share the cores fairly. Above 1 their threads also hinder each other; below 1 they do not use all of their cores.
    """

    exponent: float = Field(default=1.0, ge=0, le=4)


class Times(Strict):
    """Stage times by family and stage. `source` says how they were measured."""

    source: str = Field(min_length=1)
    stages: Mapping[str, Mapping[str, StageTime]]
    hop: Hop = Hop()
    overhead: Overhead = Overhead()
    contention: Contention = Contention()

    def of(self, family: str, stage: str) -> StageTime:
        """Return a stage's time. Raises InvalidRequestError when it is missing."""
        if (found := self.stages.get(family, {}).get(stage)) is None:
            raise InvalidRequestError(
                f"times: stages.{family}.{stage} is missing, and the traffic needs that stage; add it, or measure it with "
                "`aiprod capacity calibrate`",
                field=f"stages.{family}.{stage}",
            )
        return found
