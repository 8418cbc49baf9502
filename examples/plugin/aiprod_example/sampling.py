"""Define a sampler and a guider."""

from collections.abc import Callable, Generator

from torch import Tensor

from aiprod.plugins import Memory, Point, Query


def midpoint(
    x: Tensor, *, sigma: Tensor, next_sigma: Tensor, memory: Memory | None, draw_noise: Callable[[], Tensor]
) -> Generator[Query, Tensor, Point]:
    """Step with the velocity at the middle of the step."""
    step = next_sigma - sigma
    velocity = yield Query(x, sigma)
    velocity = yield Query(x + step / 2 * velocity, sigma + step / 2)
    return Point(x + step * velocity, None)


def fading(conditional: Tensor, unconditional: Tensor, *, scale: float, sigma: Tensor) -> Tensor:
    """Guide fully in pure noise, and less as the noise falls."""
    return conditional + sigma * (scale - 1) * (conditional - unconditional)
