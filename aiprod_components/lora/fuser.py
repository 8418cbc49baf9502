"""Apply LoRAs to a network of any architecture: fused into its weights, or unfused with a separate scale for each batch row."""

import math
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError
from aiprod_components.kernels.graphs import eagerly
from aiprod_components.lora.files import Lora, weight_shapes
from aiprod_components.lora.headers import find_shape_mismatch
from aiprod_components.lora.hooks import LayerHooks
from aiprod_components.lora.placement import DeviceCopy, DeviceLoraCache
from aiprod_components.lora.weight_changes import Bias, Change, Difference

# An unfused LoRA changes the output of these layers, through forward hooks.
# The parameters of other layers are small, so they are temporarily replaced by copies that include the LoRA's change.
HOOKED_LAYER_TYPES = (nn.Linear, nn.Conv2d, nn.Conv3d)


class LoraFuser:
    """Applies LoRAs to a network, and restores its original weights exactly.

    `fuse` adds LoRAs into the weights, and `apply_unfused` applies them through hooks. Stages that share a network share
    its fuser.

    - `device`: where the network computes. By default, that is where its weights are.
    - `dtype`: the dtype of the LoRAs for layers with quantized weights. Other layers get LoRAs in their weights' dtype.
    - `saves_bandwidth`: the hooks use less memory bandwidth, and the output differs by rounding. See `LayerHooks`.
    - `max_bytes`: the size of the cache of LoRAs on the device, `device_cache`.
    """

    def __init__(
        self,
        model: nn.Module,
        *,
        device: torch.device | None = None,
        dtype: torch.dtype = torch.float32,
        saves_bandwidth: bool = False,
        max_bytes: float = math.inf,
    ) -> None:
        self.model: Any = model
        self.device_cache = DeviceLoraCache(max_bytes)
        self._device = device
        self._dtype = dtype
        self._saves_bandwidth = saves_bandwidth
        # Copies of the weights before fusing. Restoring the weights by subtracting a LoRA would accumulate rounding errors.
        self._originals: dict[str, Tensor] = {}
        # The fused LoRAs with their scales; None after fusing has failed midway.
        self._fused: list[tuple[Lora, float]] | None = []
        self._has_written = False  # weights have changed since the last `take_changed_weights`
        self._hooks: dict[str, LayerHooks] = {}
        # Maps each name in a LoRA to the network's module and the name of the parameter that the LoRA changes.
        # Without this cache, each forward pass would look up a thousand modules while the GPU waits.
        self._owners: dict[str, tuple[nn.Module, str]] = {}
        self._is_compiled = False

    @torch.no_grad()
    def fuse(self, loras: Sequence[tuple[Lora, float]]) -> None:
        """Set the weights to the original ones plus these LoRAs, each times its scale. This replaces whatever was fused before.

        Raises CheckpointError if a LoRA does not fit the network.
        """
        if list(loras) == self._fused:
            return
        for lora, _ in loras:
            if error := find_shape_mismatch({name: pair.shape for name, pair in lora.factors.items()}, weight_shapes(self.model)):
                raise CheckpointError(f"lora {lora.name} does not fit this network: {error}")
        self._fused = None  # until all weights are written: after an error, the next call starts from the original ones
        self._has_written = True
        for name, original in self._originals.items():
            self._weight(name).copy_(original)
        for lora, scale in loras:
            for name, pair in lora.factors.items():
                weight = self._weight(name)
                if name not in self._originals:
                    self._originals[name] = weight.clone()
                weight.add_(pair.to_device(self.model, partial(Tensor.to, device=weight.device)).delta(), alpha=scale)
        self._fused = list(loras)

    def take_changed_weights(self) -> list[Tensor]:
        """Return the weights that have changed since the last call, whose copies are outdated."""
        written = list(map(self._weight, self._originals)) if self._has_written else []
        self._has_written = False
        return written

    def install_all_hooks(self) -> None:
        """Give every layer its hook now: compiled code does not notice a hook that comes later."""
        self._is_compiled = True
        for name, layer in self.model.named_modules():
            if isinstance(layer, HOOKED_LAYER_TYPES):
                self._hooks_of(name)

    @contextmanager
    def apply_unfused(self, loras: Sequence[tuple[Lora, Sequence[float]]]) -> Iterator[None]:
        """Apply LoRAs without changing the weights, each with a scale for every row of the batch. Rows with 0 do not compute it."""
        self.device_cache.begin_pass(lora for lora, _ in loras)
        with ExitStack() as undo:
            for lora, by_row in loras:
                if not any(by_row):
                    continue
                undo.enter_context(eagerly(self.model))  # a graph would not notice the hooks
                scales = tuple(by_row[:1] if len(set(by_row)) == 1 else by_row)
                for name, change in self.device_cache.get(lora, self._place):
                    if isinstance(layer := self._owner(name)[0], HOOKED_LAYER_TYPES):
                        hooks = self._hooks_of(name)
                        hooks.active.append((change, scales))
                        undo.callback(hooks.active.pop)
                        undo.callback(hooks.unmerge, layer)
                    else:
                        assert len(scales) == 1 and isinstance(change, Bias | Difference), "only whole batches have these"
                        self._shift(name, change, scales[0], undo)
            yield

    def _place(self, lora: Lora) -> DeviceCopy:
        return [(name, self._placed_at(name, change)) for name, change in lora.changes]

    def _placed_at(self, name: str, change: Change) -> Change:
        weight = self._weight(name)
        dtype = weight.dtype if weight.itemsize > 1 else self._dtype
        return change.to_device(self._owner(name)[0], lambda tensor: tensor.to(self._device or weight.device, dtype))

    def _hooks_of(self, name: str) -> LayerHooks:
        if name not in self._hooks:
            self._hooks[name] = LayerHooks(self.model.get_submodule(name), saves_bandwidth=self._saves_bandwidth)
        return self._hooks[name]

    def _shift(self, name: str, change: Bias | Difference, scale: float, undo: ExitStack) -> None:
        """Hide a parameter behind an attribute of its name. The parameter itself stays, since offloading knows it by its identity.

        Compiled code would not see that attribute. It is never offloaded, so there the parameter is exchanged.
        """
        module, own = self._owner(name)
        own, added = ("bias", change.bias) if isinstance(change, Bias) else (own, change.weight)
        shifted = getattr(module, own).to(added) + scale * added
        if self._is_compiled:
            undo.callback(setattr, module, own, getattr(module, own))
            setattr(module, own, nn.Parameter(shifted, requires_grad=False))
            return
        if own not in vars(module):
            undo.callback(vars(module).pop, own)
        vars(module)[own] = shifted

    def _owner(self, name: str) -> tuple[nn.Module, str]:
        """Return the module that a LoRA's name stands for, with its weight's name; or that of a bare parameter, with the parameter's."""
        if name not in self._owners:
            parent, _, own = name.rpartition(".")
            module = self.model.get_submodule(parent)
            found = getattr(module, own)
            self._owners[name] = (found, "weight") if isinstance(found, nn.Module) else (module, own)
        return self._owners[name]

    def _weight(self, name: str) -> Tensor:
        return getattr(*self._owner(name))
