"""The order in which the calls in a replica take their sampler steps. The capacity planner simulates it too, so this imports no torch."""

import math


def urgency(*, waited: float, left: float) -> float:
    """Return the seconds that a call has waited over its seconds left: short ones overtake long ones, and no one waits for ever.

    While it is unknown what is left (0), the call goes first.
    """
    return waited / left if left else math.inf
