"""Read traffic files, and generate the times at which their requests arrive. Simulations and load tests get the same times.

A traffic file describes the load on a server. It lists "classes": kinds of request, such as short and long videos. Each class
has its own arrival pattern, such as `Poisson` or `Bursts`.

Arrival times do not depend on the responses to earlier requests (open loop). Each class has its own random generator, so
changing one class does not change the arrivals of the others.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import Field, field_validator

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.written_values import Strict

Floats = NDArray[np.float64]
Positive = Annotated[float, Field(gt=0, allow_inf_nan=False)]
MAX_ARRIVALS = 20_000_000  # the limit for one class, so that its arrival times fit in memory
# The generated prompts cycle through these.
PROMPT_SUBJECTS = ("a red ball moves right", "a blue cube orbits", "a green ring bounces", "a yellow ball grows", "a white cube moves up")


class Poisson(Strict):
    """Independent requests, `per_second` on average."""

    kind: Literal["poisson"]
    per_second: Positive

    def times(self, seconds: float, rng: np.random.Generator) -> Floats:
        """Return the sorted arrival times within the first `seconds`."""
        # Draw arrivals at a rate of 1 per second, and divide by the real rate at the end. So another rate gives the same
        # pattern, only stretched.
        expected_count = self.per_second * seconds
        _check_arrival_count(expected_count)
        first_draw_size = int(expected_count + 4 * expected_count**0.5) + 16  # nearly always enough: 4 standard deviations more
        unit_times = np.cumsum(rng.exponential(size=first_draw_size))
        while unit_times[-1] < expected_count:  # draw more gaps until the period is covered
            unit_times = np.concatenate([unit_times, unit_times[-1] + np.cumsum(rng.exponential(size=64))])
        return unit_times[unit_times < expected_count] / self.per_second

    def scaled(self, factor: float) -> Self:
        """Return the same pattern, `factor` times as dense."""
        return self.model_copy(update={"per_second": self.per_second * factor})


class Bursts(Strict):
    """`size` requests within `within` seconds, repeated every `every` seconds."""

    kind: Literal["bursts"]
    every: Positive
    size: int = Field(ge=1)
    within: float = Field(default=0.0, ge=0, allow_inf_nan=False)

    def times(self, seconds: float, rng: np.random.Generator) -> Floats:
        begins = np.arange(0.0, seconds, self.every)
        _check_arrival_count(len(begins) * self.size)
        spread = rng.uniform(0.0, self.within, size=(len(begins), self.size)) if self.within else np.zeros((len(begins), self.size))
        times = np.sort((begins[:, None] + spread).ravel())
        return times[times < seconds]

    def scaled(self, factor: float) -> Self:
        return self.model_copy(update={"every": self.every / factor})


class At(Strict):
    """Requests at recorded times, in seconds."""

    kind: Literal["at"]
    seconds: tuple[Annotated[float, Field(ge=0, allow_inf_nan=False)], ...] = Field(min_length=1)

    def times(self, seconds: float, rng: np.random.Generator) -> Floats:
        times = np.sort(np.array(self.seconds))
        return times[times < seconds]

    def scaled(self, factor: float) -> Self:
        return self.model_copy(update={"seconds": tuple(second / factor for second in self.seconds)})


class TrafficClass(Strict):
    """Requests of one kind: `request` is the body of POST /v1/videos without prompt and seed.

    A fraction `cancels` of them is cancelled `cancel_after` seconds after arrival.
    """

    name: str = Field(min_length=1)
    persona: Literal["steady", "burst", "long_video", "cancel_happy"] = "steady"
    request: Mapping[str, Any]
    arrival: Annotated[Poisson | Bursts | At, Field(discriminator="kind")]
    cancels: float = Field(default=0.0, ge=0, le=1)
    cancel_after: Positive = 1.0

    @field_validator("request")
    @classmethod
    def _has_no_prompt_or_seed(cls, request: Mapping[str, Any]) -> Mapping[str, Any]:
        for name in ("prompt", "seed"):
            if name in request:
                raise ValueError(f"{name} is generated for each request; leave it out")
        return request


@dataclass(frozen=True)
class Arrival:
    """A request that arrives `at` seconds after the start, and is cancelled `cancel_after` seconds later unless that is None."""

    at: float
    class_name: str
    request: Mapping[str, Any]
    cancel_after: float | None
    number: int

    @property
    def body(self) -> dict[str, Any]:
        """Return the request's body. Prompt and seed are unique, so that no result comes from the cache."""
        return {**self.request, "prompt": f"{PROMPT_SUBJECTS[self.number % len(PROMPT_SUBJECTS)]}, take {self.number}", "seed": self.number}


@dataclass(frozen=True)
class ArrivalTable:
    """Holds all arrivals as arrays, sorted by time."""

    arrived_at: Floats
    class_index: NDArray[np.int64]
    cancelled_at: Floats  # infinite for a request that is not cancelled

    def __len__(self) -> int:
        return len(self.arrived_at)


class Traffic(Strict):
    """Classes of requests, and when they arrive."""

    name: str = Field(min_length=1)
    seconds: Positive
    seed: int = Field(default=1, ge=0)
    classes: tuple[TrafficClass, ...] = Field(min_length=1)

    @field_validator("classes")
    @classmethod
    def _have_unique_names(cls, classes: tuple[TrafficClass, ...]) -> tuple[TrafficClass, ...]:
        names = [each.name for each in classes]
        if twice := next((name for name in names if names.count(name) > 1), None):
            raise ValueError(f"two classes are named {twice}; give each its own name")
        return classes

    def arrival_table(self) -> ArrivalTable:
        """Return the arrivals as arrays."""
        times: list[Floats] = []
        ends: list[Floats] = []
        for index, each in enumerate(self.classes):
            rng = np.random.default_rng([self.seed, index, 0])
            fate = np.random.default_rng([self.seed, index, 1])
            at = each.arrival.times(self.seconds, rng)
            times.append(at)
            ends.append(np.where(fate.random(len(at)) < each.cancels, at + each.cancel_after, np.inf))
        at = np.concatenate(times)
        kind = np.repeat(np.arange(len(times)), [len(each) for each in times])
        order = np.argsort(at, kind="stable")
        return ArrivalTable(at[order], kind[order], np.concatenate(ends)[order])

    def arrivals(self) -> list[Arrival]:
        """Return the arrivals by time. Every call gives the same."""
        arrival_table = self.arrival_table()
        classes = [self.classes[kind] for kind in arrival_table.class_index]
        whens = zip(arrival_table.arrived_at.tolist(), arrival_table.cancelled_at.tolist(), strict=True)
        return [
            Arrival(at, each.name, each.request, None if end == np.inf else each.cancel_after, number)
            for number, (each, (at, end)) in enumerate(zip(classes, whens, strict=True))
        ]

    def scaled(self, factor: float) -> "Traffic":
        """Return the same pattern, `factor` times as dense."""
        denser = tuple(each.model_copy(update={"arrival": each.arrival.scaled(factor)}) for each in self.classes)
        return self.model_copy(update={"classes": denser})


def _check_arrival_count(count: float) -> None:
    """Raise InvalidRequestError if one class has more arrivals than fit in memory."""
    if count > MAX_ARRIVALS:
        raise InvalidRequestError(
            f"traffic: one class has {count:.3g} arrivals, and at most {MAX_ARRIVALS:,} fit in memory; use fewer seconds or a lower rate",
            field="traffic",
        )
