"""Define the samplers, such as Euler and Heun. A sampler takes one step, from one noise level to the next.

x         the noisy latents
sigma     the noise level: 1 is pure noise, 0 is clean ("t" or "timestep" elsewhere)
velocity  noise - data, which the network predicts ("v-prediction" or "flow" elsewhere)
data      the current estimate of the clean latents ("x0" or "denoised" elsewhere)
level     the sigma of one token; sigma is a tensor that broadcasts against x, so tokens can have different levels

A sampler is a generator. It yields a `Query` (x and sigma), and the caller sends back the velocity at that point.
So a sampler knows nothing of networks, guidance or batches.

Every sampler must handle two special cases:
- Tokens of frames that the user gave ("pinned" tokens) are at level 0 throughout, and must stay exactly as they are.
- A step may start at level 1, where log-SNR is infinite.

In rectified flow, every sampler steps from x at sigma to x' at sigma', towards some estimate D of the data:
x' = (sigma'/sigma) x + (1 - sigma'/sigma) D.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import NamedTuple, Protocol

import torch
from jaxtyping import Float
from torch import Tensor

X = Float[Tensor, "*shape"]  # latents
Levels = Float[Tensor, "*levels"]  # noise levels, broadcastable against x
DrawNoise = Callable[[], Tensor]  # returns fresh noise in the shape of the latents


class Query(NamedTuple):
    """A sampler's request for the network's velocity at `x` and noise level `sigma`."""

    x: Tensor
    sigma: Tensor


@dataclass(frozen=True)
class Memory:
    """A multistep sampler's history: the previous step's prediction (velocity or data), and its noise level."""

    prediction: Float[Tensor, "..."]
    sigma: Float[Tensor, "..."]


@dataclass(frozen=True)
class Point:
    """The latents after a step, and the history for the next step."""

    x: Float[Tensor, "..."]
    memory: Memory | None


Step = Generator[Query, Tensor, Point]  # one step in progress: yields queries, is sent their velocities, and returns the result


class Sampler(Protocol):
    """Takes a step from `sigma` to `next_sigma`. `memory` is from the step before; only stochastic samplers call `draw_noise`."""

    def __call__(self, x: Tensor, *, sigma: Tensor, next_sigma: Tensor, memory: Memory | None, draw_noise: DrawNoise) -> Step: ...


def advance(step: Step, *, velocity: Callable[[Tensor, Tensor], Tensor]) -> Point:
    """Run a sampler's step to its end, answering each query with `velocity(x, sigma)`."""
    query = next(step)
    while True:
        answer = velocity(query.x, query.sigma)
        try:
            query = step.send(answer)
        except StopIteration as end:
            return end.value


def euler(x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise) -> Step:
    """First order: dx/dsigma = velocity. On this flow it equals DDIM (Song et al. 2021)."""
    velocity = yield Query(x, sigma)
    return Point(x + (next_sigma - sigma) * velocity, None)


def euler_ancestral(x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise) -> Step:
    """Step below `next_sigma` and add fresh noise: DDPM's posterior (Ho et al. 2020), or DDIM with eta 1 (Song et al. 2021).

    The noise in the result always has variance next_sigma^2. After a step from level 1 all of it is fresh.
    """
    velocity = yield Query(x, sigma)
    data = x - sigma * velocity
    noise = x + (1 - sigma) * velocity
    old = _noise_to_signal_left(sigma, next_sigma)
    mixed = old * noise + (1 - old**2).sqrt() * draw_noise()
    return Point((1 - next_sigma) * data + next_sigma * mixed, None)


def heun(x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise) -> Step:
    """Second order: the mean of the velocities at both ends (Karras et al. 2022). Steps to 0 are Euler's: networks do not know level 0."""
    velocity = yield Query(x, sigma)
    arrived = x + (next_sigma - sigma) * velocity
    if not next_sigma.any():
        return Point(arrived, None)
    velocity_there = yield Query(arrived, next_sigma)
    return Point(x + (next_sigma - sigma) * (velocity + velocity_there) / 2, None)


def dpmpp_2m(x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise) -> Step:
    """DPM-Solver++(2M) (Lu et al. 2022): extrapolates data in log-SNR to the middle of the step. The first and last steps are Euler's."""
    velocity = yield Query(x, sigma)
    data = x - sigma * velocity
    lead = 0.0 if memory is None else _extrapolation(memory.sigma, sigma, next_sigma) * (data - memory.prediction)
    return Point(_towards(data + lead, x=x, sigma=sigma, next_sigma=next_sigma), Memory(data, sigma))


def res_2s(x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise) -> Step:
    """RES (Zhang et al. 2023): second-order exponential Runge-Kutta on data, c2 = 1/2 in log-SNR. Steps to 0 are Euler's."""
    velocity = yield Query(x, sigma)
    data = x - sigma * velocity
    arrived = _towards(data, x=x, sigma=sigma, next_sigma=next_sigma)
    if not next_sigma.any():
        return Point(arrived, None)
    middle = _middle(sigma, next_sigma)
    halfway = _towards(data, x=x, sigma=sigma, next_sigma=middle)
    velocity_there = yield Query(halfway, middle)
    data_there = halfway - middle * velocity_there
    return Point(arrived + _weight_of_middle(sigma, next_sigma) * (data_there - data), None)


def gradient_estimation(
    x: X, *, sigma: Levels, next_sigma: Levels, memory: Memory | None, draw_noise: DrawNoise, gamma: float = 2.0
) -> Step:
    """Euler along gamma v + (1 - gamma) v_before (Permenter & Yuan 2023). Steps to 0 are plain Euler.

    With gamma 1.5 and equal steps it is Adams-Bashforth 2. Gamma 2 is first order and extrapolates further.
    """
    velocity = yield Query(x, sigma)
    change = 0.0 if memory is None else torch.where(next_sigma > 0, gamma - 1, 0.0) * (velocity - memory.prediction)
    return Point(x + (next_sigma - sigma) * (velocity + change), Memory(velocity, sigma))


SAMPLERS: dict[str, Sampler] = {
    "euler": euler,
    "euler_ancestral": euler_ancestral,
    "heun": heun,
    "dpmpp_2m": dpmpp_2m,
    "res_2s": res_2s,
    "gradient_estimation": gradient_estimation,
}
STOCHASTIC = frozenset({"euler_ancestral"})  # they draw fresh noise, and evaluate the network once, at the start of the step


def _towards(data: X, *, x: X, sigma: Levels, next_sigma: Levels) -> X:
    """Move `x` to `next_sigma` on the straight path to `data`."""
    left = torch.where(next_sigma < sigma, next_sigma / sigma, 1.0)
    return left * x + (1 - left) * data


def _noise_to_signal_left(sigma: Levels, next_sigma: Levels) -> Levels:
    """Return e^-h, where h >= 0 is the step in log((1 - sigma) / sigma): 0 for steps from level 1 or to 0, 1 for pinned tokens."""
    left = next_sigma / sigma * ((1 - sigma) / (1 - next_sigma))
    return torch.where(next_sigma < sigma, left, 1.0)


def _extrapolation(before: Levels, sigma: Levels, next_sigma: Levels) -> Levels:
    """Return h / (2 h_before), or 0 where one of them is infinite (steps from 1 or to 0) and for pinned tokens."""
    h_before = -_noise_to_signal_left(before, sigma).log()
    h = -_noise_to_signal_left(sigma, next_sigma).log()
    return torch.where(h.isfinite() & (h_before > 0), h / (2 * h_before), 0.0)


def _middle(sigma: Levels, next_sigma: Levels) -> Levels:
    """Return the middle of the step in log-SNR, or for steps from level 1, where that is infinite, in signal-to-noise ratio.

    The latter is second order too: 1/sigma = 1 + ratio, and x'/sigma' = x/sigma + the integral of data over 1/sigma by the midpoint rule.
    """
    noise = (sigma * next_sigma).sqrt()
    signal = ((1 - sigma) * (1 - next_sigma)).sqrt()
    return torch.where(sigma < 1, noise / (noise + signal), 2 * sigma * next_sigma / (sigma + next_sigma))


def _weight_of_middle(sigma: Levels, next_sigma: Levels) -> Levels:
    """Return (1 - sigma') h phi_2(-h) / c2 with c2 = 1/2, or for steps from level 1 its limit 1 - sigma', as in the midpoint rule."""
    left = _noise_to_signal_left(sigma, next_sigma)
    fraction = torch.where(left < 1, 2 * (1 + (1 - left) / left.log()), 0.0)
    return (1 - next_sigma) * torch.where(sigma < 1, fraction, 1.0)
