"""Keep what a step needs only at its end in main memory: gradients -> master weights -> the device's weights"""

from collections.abc import Iterable
from functools import partial

import torch
from torch import nn

from aiprod.training.engine.ranks import count_ranks


class MasterWeights(dict[nn.Parameter, nn.Parameter]):
    """Has a copy in main memory for each trained parameter. An optimizer of the copies keeps its state there too.

    A gradient is added to that of the copy as soon as the backward pass has it, so the device never holds more than a few.
    Several workers exchange their gradients on the devices, so there they stay until `collect`.
    Nothing is pinned: WSL allows little of that, and the copies take a small share of a step on a card that needs them.
    """

    def __init__(self, parameters: Iterable[nn.Parameter]) -> None:
        trained = (parameter for parameter in parameters if parameter.requires_grad)
        super().__init__({parameter: nn.Parameter(parameter.detach().to("cpu", copy=True)) for parameter in trained})
        pairs = self.items() if count_ranks() == 1 else ()
        self._hooks = [each.register_post_accumulate_grad_hook(partial(_move_gradient, master)) for each, master in pairs]

    def collect(self) -> None:
        """Move the gradients that are still on the device."""
        for parameter, master in self.items():
            if parameter.grad is not None:
                _move_gradient(master, parameter)

    def release(self) -> None:
        """Let gradients stay on the device again. Until then the parameters keep their copies alive."""
        for hook in self._hooks:
            hook.remove()

    @torch.no_grad()
    def upload(self) -> None:
        """Give the device's weights the values of the copies."""
        for parameter, master in self.items():
            parameter.copy_(master)

    @torch.no_grad()
    def download(self) -> None:
        """Give the copies the values of the device's weights."""
        for parameter, master in self.items():
            master.copy_(parameter)


def _move_gradient(master: nn.Parameter, parameter: torch.Tensor) -> None:
    assert parameter.grad is not None
    gradient = parameter.grad.to("cpu")
    parameter.grad = None
    if master.grad is None:
        master.grad = gradient
    else:
        master.grad.add_(gradient)
