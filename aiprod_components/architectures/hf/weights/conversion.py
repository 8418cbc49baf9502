"""Read a network's weights, and convert each to the form in which it is served.

A stored tensor is cast to the compute dtype. If requested, a LoRA is then fused into the tensor, and the tensor is
quantized to FP8. The results go into the start cache, an on-disk cache that speeds up the next start.

Tensors are converted one at a time, so loading needs hardly more memory than the loaded network.
The weights of transformer blocks that are stored in INT8 or NVFP4 stay in that format.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.fusion import Fusion
from aiprod_components.architectures.hf.placement import layers_to_quantize, quantize_layers
from aiprod_components.architectures.hf.weights.quantized_weights import QuantizedWeight
from aiprod_components.architectures.hf.weights.weight_sources import LazyNetwork
from aiprod_components.devices.vae_memory import total_bytes
from aiprod_components.families.fingerprint import fingerprint_of
from aiprod_components.kernels.float8 import FP8_DTYPE, quantize_weight
from aiprod_components.kernels.freed_memory import return_freed_memory
from aiprod_components.models.lazy_tensors import LazyTensor
from aiprod_components.start_cache import start_cache

# Each tensor in the start cache begins at a multiple of this many bytes, like the tensors that PyTorch allocates.
# On some CPUs, the rounding of a matmul depends on the alignment.
ALIGNMENT = 64
# Below this total size, a network's weights are not cached: converting them is as fast as reading the cache.
MIN_CACHED_BYTES = 1 << 26
# Weights that need no conversion are read straight into RAM, if they take at most this fraction of it. Otherwise they go
# through the start cache too. The cache is memory-mapped, so replicas share its pages, and the operating system can evict them.
MAX_DIRECT_READ_FRACTION = 0.25


@dataclass(frozen=True)
class Conversion:
    """What to do to a transformer or a text encoder while it is read: apply the `precision` option, and fuse a LoRA."""

    precision: str | None = None
    fusion: Fusion | None = None


@dataclass(frozen=True)
class _Recipe:
    """How to produce one weight. If `is_float8`, it is quantized to FP8 with one scale per row."""

    name: str
    source: LazyTensor  # the tensor in its file, not read yet
    dtype: torch.dtype
    fusion: Fusion | None  # the LoRA to add, if it changes this weight
    is_float8: bool

    @property
    def is_plain(self) -> bool:
        """Whether the weight comes straight from its file, needs at most a cast, and does not shrink in that cast.

        Caching such a weight would not make it faster to load.
        """
        return not (self.fusion or self.is_float8) and self.source.is_stored and self.source.itemsize <= self.dtype.itemsize

    def outlines(self) -> dict[str, Tensor]:
        """Return a meta tensor, by name, for each tensor that `make` will return."""
        shape = self.source.shape
        tensors = {self.name: torch.empty(shape, dtype=FP8_DTYPE if self.is_float8 else self.dtype, device="meta")}
        if self.is_float8:
            tensors[f"{_layer_of(self.name)}.scale"] = torch.empty(shape[0], 1, dtype=torch.float32, device="meta")
        return tensors

    def make(self) -> tuple[Tensor, ...]:
        """Read and convert the weight. Return it, followed by its row scales if it is quantized to FP8."""
        weight = self.source.read().to(self.dtype)
        if self.fusion is None:
            return quantize_weight(weight) if self.is_float8 else (weight,)
        layer = _layer_of(self.name)
        return self.fusion.fuse_in_float8(layer, weight) if self.is_float8 else (self.fusion.fuse(layer, weight),)


def read_weights(lazy_network: LazyNetwork, conversion: Conversion | None, *, origin: Callable[[], str]) -> nn.Module:
    """Load a network's weights into RAM. `origin` returns a hash of their source, for the cache key."""
    if conversion is not None:
        lazy_network = _keep_quantized(lazy_network, conversion.fusion)
    conversion = conversion or Conversion()
    recipes = _plan(lazy_network, conversion)
    size = sum(each.source.numel() * each.dtype.itemsize for each in recipes if each.is_plain)
    is_read = size <= MAX_DIRECT_READ_FRACTION * total_bytes() or size > start_cache().limit
    weights = {each.name: each.source.load(each.dtype) for each in recipes if each.is_plain and is_read}
    others = [each for each in recipes if each.name not in weights]

    def key() -> str:
        fused = conversion.fusion and conversion.fusion.cache_key
        narrowed = {each.name: each.is_float8 for each in others}
        return fingerprint_of({"weights": origin(), "narrowed": narrowed, "fused": fused}, ())

    weights |= _convert(others, key)
    _assign(lazy_network.network, weights)
    return lazy_network.network


def _keep_quantized(lazy_network: LazyNetwork, fusion: Fusion | None) -> LazyNetwork:
    """Give a network quantized layers for the weights that are stored so, unless a LoRA is fused into them."""
    tensors = dict(lazy_network.tensors)
    for name, weight in lazy_network.tensors.items():
        path = _layer_of(name)
        layer = lazy_network.network.get_submodule(path)
        is_fused = fusion is not None and path in fusion.layers
        if isinstance(weight, QuantizedWeight) and type(layer) is nn.Linear and not is_fused:
            lazy_network.network.set_submodule(path, weight.format.make_layer(layer, weight.parts))
            tensors |= {f"{path}.{own}": part for own, part in weight.parts.items()}
    return LazyNetwork(lazy_network.network, tensors)


def _plan(lazy_network: LazyNetwork, conversion: Conversion) -> list[_Recipe]:
    """Return a recipe for each weight. The largest come first, while memory is still empty."""
    dtypes = {name: weight.dtype for name, weight in lazy_network.network.state_dict().items()}
    narrowed = _narrow_lazy_network(lazy_network, conversion.precision)
    fusion = conversion.fusion
    fused = {} if fusion is None else {f"{layer}.weight": fusion for layer in fusion.layers}
    recipes = [_Recipe(name, source, dtypes[name], fused.get(name), name in narrowed) for name, source in lazy_network.tensors.items()]
    return sorted(recipes, key=lambda each: (-each.source.numel(), each.name))


def _narrow_lazy_network(lazy_network: LazyNetwork, precision: str | None) -> set[str]:
    """Give a network the layers of a precision, and return the names of the unread weights in float8."""
    names = {f"{path}.weight" for path in layers_to_quantize(lazy_network.network, precision)} & lazy_network.tensors.keys()
    for name in names:  # their placeholders would be narrowed for nothing
        layer = lazy_network.network.get_submodule(_layer_of(name))
        layer.weight = nn.Parameter(layer.get_parameter("weight").to("meta"), requires_grad=False)
    quantize_layers(lazy_network.network, precision)
    return names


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
    if MIN_CACHED_BYTES <= size <= cache.limit and (entry := cache.fetch(key(), pieces, size=size)):
        return _tensors_in(entry, outlines)
    # Allocated first: between temporary tensors, they would keep the heap from shrinking.
    weights = {name: torch.empty(each.shape, dtype=each.dtype) for name, each in outlines.items()}
    for weight, converted in zip(weights.values(), make(), strict=True):
        weight.copy_(converted)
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
