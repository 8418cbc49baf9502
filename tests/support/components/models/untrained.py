"""Random weights for networks that are not trained."""

from typing import TypeVar

from torch import nn

Network = TypeVar("Network", bound=nn.Module)


def randomized(network: Network, *, std: float) -> Network:
    """Draw all weights anew, since residual branches start at zero, which would hide a mistake in them."""
    for parameter in network.parameters():
        nn.init.normal_(parameter, std=std)
    return network.eval().requires_grad_(False)
