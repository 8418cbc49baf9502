"""What a replica is told of its simulated GPU. All seconds are those of the benchmark's clock."""

from collections.abc import Mapping

from aiprod_components.files.written_values import Strict

SEAT = "SIMULATED_SEAT"  # the variable with a replica's `Seat`
GPUS = "SIMULATED_CARDS"  # the variable with the folder of the cards


class Timing(Strict):
    """The seconds of a call on the card, and those that follow on the host. `on_ranks` has the share of the first on so many."""

    card: float
    host: float
    on_ranks: Mapping[int, float] = {}


class Seat(Strict):
    """A replica's place on one of some `cards`, each of which has one seat of this `name`.

    The replica takes `start` seconds to start. `timings` are by FAMILY.STAGE.
    One with several `ranks` takes as many cards in a row.
    """

    name: str
    cards: list[str]
    start: float
    timings: Mapping[str, Timing]
    ranks: int = 1
