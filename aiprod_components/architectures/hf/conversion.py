"""stored tensor -> dtype of computation -> fused LoRA -> float8 -> start cache -> weight

Tensors take this way one at a time, so loading needs hardly more memory than the loaded network.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.fusion import Fusion
from aiprod_components.architectures.hf.placement import is_encoder, layers_in_float8, multiply_in_float8
from aiprod_components.architectures.hf.unread import Unread
from aiprod_components.families.fingerprint import fingerprint_of
from aiprod_components.families.options import FLOAT8, PRODUCTS
from aiprod_components.kernels.float8 import NARROW, Float8Linear, narrow
from aiprod_components.kernels.freed_memory import return_freed_memory
from aiprod_components.models.lazy_tensors import LazyTensor
from aiprod_components.start_cache import start_cache

ALIGNMENT = 64  # that of PyTorch's own tensors; some CPUs round products by it
LEAST_CACHED = 1 << 26  # bytes; fewer are converted as fast as they are looked up


@dataclass(frozen=True)
class Conversion:
    """What a transformer or a text encoder undergoes while it is read. `precision` is the family's option."""

    precision: str | None = None
    fusion: Fusion | None = None


@dataclass(frozen=True)
class _Recipe:
    """How one weight is made. `narrowing` is FLOAT8, PRODUCTS or None."""

    name: str
    source: LazyTensor
    dtype: torch.dtype
    fusion: Fusion | None
    narrowing: str | None

    @property
    def is_plain(self) -> bool:
        """Whether the stored tensor is as good as a cached one: no larger, and at most a cast away."""
        stored = self.source.stored
        return not (self.fusion or self.narrowing) and stored is not None and stored.itemsize <= self.dtype.itemsize

    def outlines(self) -> dict[str, Tensor]:
        """Return the results of `make` by name, on the meta device."""
        shape = self.source.shape
        made = {self.name: torch.empty(shape, dtype=NARROW if self.narrowing else self.dtype, device="meta")}
        if self.narrowing == PRODUCTS:
            made[f"{_layer_of(self.name)}.scale"] = torch.empty(shape[0], 1, dtype=torch.float32, device="meta")
        return made

    def make(self) -> tuple[Tensor, ...]:
        weight = self.source.read().to(self.dtype)
        if self.fusion is not None:
            # float8_products scales each row, which takes its weights off the grid.
            weight = self.fusion.fuse(_layer_of(self.name), weight, is_narrowed=self.narrowing == FLOAT8)
        if self.narrowing == PRODUCTS:
            return narrow.plain(weight)
        return (weight.to(NARROW) if self.narrowing else weight,)


def read_weights(unread: Unread, conversion: Conversion | None, *, origin: Callable[[], str]) -> nn.Module:
    """Give a network its weights, in main memory. `origin` hashes what they are read from."""
    conversion = conversion or Conversion()
    recipes = _plan(unread, conversion)
    weights = {each.name: each.source.load(each.dtype) for each in recipes if each.is_plain}

    def key() -> str:
        fused = conversion.fusion and conversion.fusion.origin
        narrowed = {each.name: each.narrowing for each in recipes}
        return fingerprint_of({"weights": origin(), "narrowed": narrowed, "fused": fused}, ())

    weights |= _convert([each for each in recipes if not each.is_plain], key)
    _assign(unread.network, weights)
    return unread.network


def _plan(unread: Unread, conversion: Conversion) -> list[_Recipe]:
    """Return a recipe for each weight. The largest come first, while memory is still empty."""
    dtypes = {name: weight.dtype for name, weight in unread.network.state_dict().items()}
    narrowed = _narrow_layers(unread.network, conversion.precision)
    fusion = conversion.fusion
    fused = {} if fusion is None else {f"{layer}.weight": fusion for layer in fusion.layers}
    recipes = [_Recipe(name, source, dtypes[name], fused.get(name), narrowed.get(name)) for name, source in unread.tensors.items()]
    return sorted(recipes, key=lambda each: (-each.source.numel(), each.name))


def _narrow_layers(network: nn.Module, precision: str | None) -> dict[str, str]:
    """Give a network the layers of a precision, and return how each weight in float8 is narrowed."""
    if precision == PRODUCTS and not is_encoder(network):
        multiply_in_float8(network)
        return {f"{path}.weight": PRODUCTS for path, layer in network.named_modules() if isinstance(layer, Float8Linear)}
    if precision in (FLOAT8, PRODUCTS):
        return {f"{path}.weight": FLOAT8 for path in layers_in_float8(network)}
    return {}


def _convert(recipes: list[_Recipe], key: Callable[[], str]) -> dict[str, Tensor]:
    """Return the recipes' results, from the start cache where it can keep them."""
    outlines = {name: outline for each in recipes for name, outline in each.outlines().items()}
    size = sum(map(_padded_bytes, outlines.values()))

    def make() -> Iterator[Tensor]:
        for each in recipes:
            yield from each.make()

    def pieces() -> Iterator[bytes | memoryview]:
        for tensor in make():
            yield tensor.contiguous().view(-1).view(torch.uint8).numpy().data
            yield bytes(_padded_bytes(tensor) - tensor.nbytes)
        return_freed_memory()

    cache = start_cache(threads=torch.get_num_threads())
    if LEAST_CACHED <= size <= cache.limit and (entry := cache.fetch(key(), pieces, size=size)):
        return _tensors_in(entry, outlines)
    # Allocated first: between temporary tensors, they would keep the heap from shrinking.
    weights = {name: torch.empty(each.shape, dtype=each.dtype) for name, each in outlines.items()}
    for weight, made in zip(weights.values(), make(), strict=True):
        weight.copy_(made)
    return weights


def _tensors_in(entry: memoryview, outlines: Mapping[str, Tensor]) -> dict[str, Tensor]:
    found: dict[str, Tensor] = {}
    start = 0
    for name, outline in outlines.items():
        found[name] = torch.frombuffer(entry, dtype=outline.dtype, count=outline.numel(), offset=start).view(outline.shape)
        start += _padded_bytes(outline)
    return found


def _assign(network: nn.Module, weights: Mapping[str, Tensor]) -> None:
    """Replace parameters and buffers by name. Those that are tied stay so."""
    old = network.state_dict(keep_vars=True)
    new = {
        id(old[name]): nn.Parameter(weight, requires_grad=False) if isinstance(old[name], nn.Parameter) else weight
        for name, weight in weights.items()
    }
    for name, tensor in old.items():
        if id(tensor) in new:
            layer, _, own = name.rpartition(".")
            setattr(network.get_submodule(layer), own, new[id(tensor)])


def _padded_bytes(tensor: Tensor) -> int:
    return math.ceil(tensor.nbytes / ALIGNMENT) * ALIGNMENT


def _layer_of(name: str) -> str:
    return name.rpartition(".")[0]
