"""Attach trainable LoRA adapters to a network's layers. The layers stay frozen, and keep their precision and device."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

import torch
from torch import Tensor, nn

from aiprod_components.errors import InvalidRequestError
from aiprod_components.lora.files import Lora, lora_targets
from aiprod_components.lora.weight_changes import LowRank


class Adapter(nn.Module):
    """Holds the two LoRA factors of one layer. `up` starts at zero, so a new adapter does not change the layer's output.

    If `down` is given, it is frozen and only `up` is trained.

    `stack_shape` is the leading shape of both factors: (N,) holds N independent LoRAs, and () holds a single LoRA.
    """

    down: Tensor

    def __init__(self, layer: nn.Linear | nn.Conv3d, *, rank: int, down: Tensor | None, stack_shape: tuple[int, ...]) -> None:
        super().__init__()
        outputs, *input_shape = layer.weight.shape
        if down is None:
            # The standard deviation is 1 / sqrt(fan-in). `layer.weight[0]` has one weight for each input.
            self.down = nn.Parameter(torch.randn(*stack_shape, rank, *input_shape) * layer.weight[0].numel() ** -0.5)
        else:
            self.register_buffer("down", down)
        self.up = nn.Parameter(torch.zeros(*stack_shape, outputs, rank if down is None else len(down)))


class Adapters(nn.Module):
    """Holds the adapters of all chosen layers of a network."""

    def __init__(
        self,
        network: nn.Module,
        *,
        modules: str,
        rank: int,
        frozen_down: Mapping[str, Tensor] | None = None,
        stack_shape: tuple[int, ...] = (),
    ) -> None:
        """Freeze the network, and attach adapters to the layers whose name matches the regex `modules`, or is in `frozen_down`.

        `frozen_down` maps layer names to `down` factors that are not trained. Such an adapter reacts only to the part of
        the layer's input that lies along the rows of its `down`.

        With `stack_shape=(N,)`, each chosen linear layer gets N LoRAs. Before a forward pass, the caller then sets
        `self.sample_loras` to a list that has the index of one LoRA for each sample of the batch.

        Raises InvalidRequestError if no layer matches.
        """
        super().__init__()
        network.requires_grad_(False)
        frozen_down = frozen_down or {}
        self._is_on = True
        self.sample_loras = list[int]()
        self._adapters = dict[str, Adapter]()
        for name, layer in lora_targets(network).items():
            is_selected = name in frozen_down or re.search(modules, name)
            is_supported = not stack_shape or isinstance(layer, nn.Linear)  # only linear layers can have several LoRAs
            if is_selected and is_supported:
                self._adapters[name] = Adapter(layer, rank=rank, down=frozen_down.get(name), stack_shape=stack_shape)
                layer.register_forward_hook(partial(self._add, self._adapters[name]))
        if not self._adapters:
            raise InvalidRequestError(f"no layer of the network matches {modules}; choose other layers", field="layers")
        self.layers = nn.ModuleDict({name.replace(".", "/"): each for name, each in self._adapters.items()})  # keys may not contain dots

    def _add(self, adapter: Adapter, layer: nn.Module, inputs: tuple[Tensor, ...], output: Tensor) -> Tensor:
        if not self._is_on:
            return output
        x = inputs[0]
        down = adapter.down.to(inputs[0].dtype)
        up = adapter.up.to(inputs[0].dtype)
        change = x @ down[self.sample_loras].mT @ up[self.sample_loras].mT if self.sample_loras else LowRank(down, up, 1.0).apply(layer, x)
        return output + change.to(output.dtype)

    @contextmanager
    def switched_off(self) -> Iterator[None]:
        """Disable the adapters inside the block."""
        self._is_on = False
        try:
            yield
        finally:
            self._is_on = True

    def as_lora(self, name: str, *index: int) -> Lora:
        """Return a copy of the factors, by the network's names. `index` chooses one LoRA of a stack."""
        factors = dict[str, LowRank]()
        for layer, adapter in self._adapters.items():
            down, up = (factor[index].detach().clone() for factor in (adapter.down, adapter.up))
            factors[layer] = LowRank(down, up.reshape(*up.shape, *(1,) * (down.ndim - 2)), 1.0)
        return Lora(name, factors)

    @torch.no_grad()
    def set_lora(self, lora: Lora) -> None:
        """Set the factors to those of a LoRA. Where it has fewer layers or a lower rank, the others stay as they are."""
        for layer, pair in lora.factors.items():
            adapter = self._adapters[layer]
            adapter.down[: len(pair.down)].copy_(pair.down)
            adapter.up[:, : len(pair.down)].copy_(pair.up.flatten(start_dim=1).float() * pair.strength)
