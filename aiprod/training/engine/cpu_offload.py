"""Save GPU memory in training by keeping the gradients and the optimizer's state in RAM.

The optimizer updates a copy of the weights in RAM, the "master weights". They are then copied to the GPU.
"""

from collections.abc import Iterable
from functools import partial

import torch
from torch import nn

from aiprod.training.engine.ranks import count_ranks


class MasterWeights(dict[nn.Parameter, nn.Parameter]):
    """Maps each trained parameter to its master copy in RAM. The optimizer is given the copies, so its state is in RAM too.

    In a single process, each gradient moves to RAM as soon as the backward pass has computed it, so the GPU never
    holds more than a few. With several ranks, gradients are all-reduced on the GPUs, and stay there until `collect`
    is called.

    The RAM is not pinned, because WSL allows little pinned memory. Pinning would also gain little: a GPU that needs
    offloading computes so slowly that copying takes only a small fraction of a step.
    """

    def __init__(self, parameters: Iterable[nn.Parameter]) -> None:
        trained = (parameter for parameter in parameters if parameter.requires_grad)
        super().__init__({parameter: nn.Parameter(parameter.detach().to("cpu", copy=True)) for parameter in trained})
        hooked_pairs = self.items() if count_ranks() == 1 else ()  # with several ranks, `collect` moves the gradients instead
        self._hooks = [each.register_post_accumulate_grad_hook(partial(_move_gradient, master)) for each, master in hooked_pairs]

    def collect(self) -> None:
        """Move the gradients that are still on the device to RAM."""
        for parameter, master in self.items():
            if parameter.grad is not None:
                _move_gradient(master, parameter)

    def release(self) -> None:
        """Remove the hooks that move gradients to RAM. Until then, the hooks keep the master copies from being freed."""
        for hook in self._hooks:
            hook.remove()

    @torch.no_grad()
    def upload(self) -> None:
        """Copy the master weights to the device."""
        for parameter, master in self.items():
            parameter.copy_(master)

    @torch.no_grad()
    def download(self) -> None:
        """Copy the device's weights into the master weights."""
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
