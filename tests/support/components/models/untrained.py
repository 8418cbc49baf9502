"""Random weights for networks that are not trained."""

from torch import nn


def randomized[Network: nn.Module](network: Network, *, std: float) -> Network:
    """Draw all weights anew, since residual branches start at zero, which would hide a mistake in them."""
    for parameter in network.parameters():
        nn.init.normal_(parameter, std=std)
    return network.eval().requires_grad_(False)
