"""Read a traffic file, and schedule its requests over HTTP or gRPC (the "face" of a request).

Each class of a traffic file has a persona: `steady` sends requests at random times, `burst` many at once, `long_video` those that occupy
stages for long, and `cancel_happy` cancels most of its requests.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import get_args

from aiprod.capacity.traffic import Arrival, Traffic, TrafficClass
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.written_values import read_model

FOLDER = Path(__file__).parent / "traffic"
PERSONAS: tuple[str, ...] = get_args(TrafficClass.model_fields["persona"].annotation)
FACES = {"http": ("http",), "grpc": ("grpc",), "both": ("http", "grpc")}


@dataclass(frozen=True)
class ScheduledRequest:
    """A request with its persona and face."""

    arrival: Arrival
    persona: str
    face: str


def traffic_named(text: str, *, rate: float = 1.0, seconds: float | None = None) -> Traffic:
    """Read a traffic file by its path, or one of this folder by name.

    Its requests arrive `rate` times as often, and `seconds` cuts it short.
    Raises InvalidRequestError when there is no such file, or it or a number is invalid.
    """
    for field, value in {"rate": rate, "seconds": seconds}.items():
        if value is not None and not 0 < value < math.inf:
            raise InvalidRequestError(f"--{field} is {value:g}; give a number above 0", field=field)
    known = {path.stem: path for path in sorted(FOLDER.glob("*.yaml"))}
    path = known.get(text, Path(text))
    if not path.is_file():
        raise InvalidRequestError(f"traffic: {text} does not exist; name a YAML file, or one of {', '.join(known)}", field="traffic")
    traffic = read_model(path, Traffic).scaled(rate)
    return traffic if seconds is None else traffic.model_copy(update={"seconds": min(seconds, traffic.seconds)})


def schedule(traffic: Traffic, *, faces: Sequence[str], first_number: int = 0) -> list[ScheduledRequest]:
    """Return all requests by time; each class alternates between the faces. Another `first_number` gives other videos."""
    persona_of = {each.name: each.persona for each in traffic.classes}
    seen = dict.fromkeys(persona_of, 0)
    found: list[ScheduledRequest] = []
    for arrival in traffic.arrivals():
        face = faces[seen[arrival.class_name] % len(faces)]
        seen[arrival.class_name] += 1
        found.append(ScheduledRequest(replace(arrival, number=first_number + arrival.number), persona_of[arrival.class_name], face))
    return found
