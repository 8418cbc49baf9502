"""Define the request for a film: a list of shots, each of which is a request to some model, or a given video.

A film is no pipeline that a model offers, since its shots may use several models. `features/shots.py` plans it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Literal

from aiprod_components.errors import AiprodError, InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.field_types import GivenAudio, Part
from aiprod_components.pipelines.request.mixins import Sized
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import PLACEHOLDER, Footage, InputAudio, InputImage, Loss

FILM = "film"
MAX_SHOTS = 50
MAX_FILM_SECONDS = 300
MAX_FILM_PIXELS = 15_000_000_000  # of all frames together: 300 s of 1080p at 24 frames a second
PREVIOUS_FRAME = InputImage(PLACEHOLDER + b"by the shot before")  # the first frame in the request of a shot that continues


class Shot(Part):
    """One shot: either the `request` to a `model`, or the first `seconds` of a given `video` (None: all of it).

    `request` has the fields as they are stored, but with their uploads. It is validated when the shot is planned.
    """

    model: str | None = None
    request: dict[str, Any] | None = None
    video: Footage | None = None
    seconds: float | None = None
    continues: bool = False
    fade_seconds: float = 0.0
    mute: bool = False


class Film(Sized, frozen=True):
    """Join shots into one video, with music under them."""

    pipeline: Literal["film"] = FILM  # pyright: ignore[reportIncompatibleVariableOverride]
    frame_rate: float  # an interpolated shot's may exceed what a model is asked for
    shots: tuple[Shot, ...]
    sound: GivenAudio | None = None
    sound_volume: float = 1.0

    def record(self, steps: PlanBuilder, family: Family) -> None:
        raise InvalidRequestError("a film cannot be a part of another request", field="shots")

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        return {} if self.sound is None else {"sound": self.sound.sound}


def about_shot(index: int, warning: str) -> str:
    """Return a shot's warning as the film's."""
    text = f"shots.{index}: {warning}"
    return Loss(text, field=warning.field) if isinstance(warning, Loss) else text


@contextmanager
def in_shot(index: int) -> Iterator[None]:
    """Let errors name the shot that they are about."""
    try:
        yield
    except AiprodError as error:
        if isinstance(error, InvalidRequestError) or error.field:
            error.move_into(f"shots.{index}")
        raise
