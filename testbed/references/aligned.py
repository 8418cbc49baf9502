"""Give a reference's weights the alignment that served ones have.

diffusers maps weights from their file, at any address. On AMD processors, a product of one row rounds by that address.
"""

from torch import nn


def align_weights(*components: object) -> None:
    """Copy the weights of those components that are networks."""
    for network in components:
        for weight in network.parameters() if isinstance(network, nn.Module) else ():
            weight.data = weight.data.clone()
