"""LoRAs beside the weights of a transformer of diffusers. The weights stay as they are, so nothing is left of a LoRA that is taken out."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.architectures.hf.fusion import fuse_erased_layers
from aiprod_components.architectures.hf.placement import load_lora
from aiprod_components.calls import LoraUse
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.loras import lora_errors
from aiprod_components.families.options import FLOAT8

MOST_KEPT = 8  # adapters in memory, unless one call uses more


class Adapters:
    """The LoRAs of one transformer. Each is loaded when a call first uses it."""

    def __init__(self, transformer: Any, family: FolderFamily) -> None:
        self._transformer, self._family = transformer, family
        self._loaded: list[str] = []
        self._used: tuple[LoraUse, ...] | None = ()  # None: not known, since the last change failed

    def use(self, uses: tuple[LoraUse, ...]) -> None:
        """Compute with these LoRAs alone from now on. Raises InvalidRequestError for one that does not fit or is damaged."""
        if uses == self._used:
            return
        self._used, names = None, [use.name for use in uses]
        for name in names:
            self._load(name)
        if uses:
            self._transformer.enable_lora()
            self._transformer.set_adapters(list(map(_adapter_of, names)), [use.scale for use in uses])
        elif self._loaded:
            self._transformer.disable_lora()
        if len(self._loaded) > MOST_KEPT and (idle := [name for name in self._loaded if name not in names]):
            self._transformer.delete_adapters(list(map(_adapter_of, idle)))
            self._loaded = names
        self._used = uses

    @contextmanager
    def by_row(self, rows: Sequence[tuple[LoraUse, ...]], *, device: torch.device) -> Iterator[None]:
        """Give each row of a batch its own LoRAs and scales, while those of `uses_of_batch` are in use."""
        with ExitStack() as hooks:
            for use in self._used or ():
                if all(use in row for row in rows):
                    continue
                scales = torch.tensor([next((own.scale for own in row if own.name == use.name), 0.0) for row in rows], device=device)
                ending = f".lora_B.{_adapter_of(use.name)}"
                for name, layer in self._transformer.named_modules():
                    if name.endswith(ending):
                        hooks.enter_context(layer.register_forward_hook(partial(_scale_rows, scales)))
            yield

    def fuse(self, name: str) -> None:
        """Add a LoRA to the weights for good."""
        self._load(name)
        if self._family.options.precision == FLOAT8:  # float8_products scales each row, which takes its weights off the grid
            fuse_erased_layers(self._transformer, _adapter_of(name))
        self._transformer.fuse_lora(adapter_names=[_adapter_of(name)])
        self._transformer.unload_lora()
        self._loaded.clear()

    def _load(self, name: str) -> None:
        if name in self._loaded:
            return
        try:
            with lora_errors(self._family.lora(name)):
                factors = self._family.lora_factors(name)
            load_lora(self._transformer, factors, name=_adapter_of(name), options=self._family.options)
        except (ValueError, KeyError, RuntimeError) as error:
            raise InvalidRequestError(f"lora {name!r} does not belong to {self._family.title}: {error}", field="loras") from error
        self._loaded.append(name)


def uses_of_batch(requests: Sequence[tuple[LoraUse, ...]]) -> tuple[LoraUse, ...]:
    """Return the LoRAs of all requests. One that not all use alike has scale 1, and gets each row's own from `Adapters.by_row`."""
    uses = (use if all(use in other for other in requests) else LoraUse(use.name, 1.0) for request in requests for use in request)
    return tuple(dict.fromkeys(uses))


def _scale_rows(scales: Tensor, layer: nn.Module, given: tuple[Tensor, ...], change: Tensor) -> Tensor:
    """Scale what a LoRA adds to each row. Layers of noise levels have rows and tokens in one dimension."""
    by = scales[:, None].to(change.dtype)
    # Filled, since 0 times infinity would let one request's damaged LoRA spoil the others.
    return (change.reshape(len(scales), -1) * by).masked_fill_(by == 0, 0.0).reshape(change.shape)


def _adapter_of(lora: str) -> str:
    """Return the name of a LoRA's module in PEFT, which can have no dots. No two LoRAs share one: x.1 is x--1, and x-1 is x-_1."""
    return lora.replace("-", "-_").replace(".", "--")
