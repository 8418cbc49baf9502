"""Represent INT8 and NVFP4 weights while a checkpoint loads, so that their layers can stay quantized.

Such a weight is a lazy tensor, which is read from its file only when it is needed. It looks like the dequantized
weight, but still has its scales and its "codes", which are the quantized integer values.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

import torch
from torch import Tensor, nn

from aiprod_components.kernels.float8 import VALUES_AT_ONCE, split_rows
from aiprod_components.kernels.int8 import Int8Linear, dequantize_int8
from aiprod_components.kernels.nvfp4 import Nvfp4Linear, dequantize_nvfp4
from aiprod_components.kernels.quantized import QuantizedLinear
from aiprod_components.models.lazy_tensors import LazyTensor

# Loading may split a weight by rows, such as a fused QKV weight into three. With these functions, the pieces stay quantized.
SPLIT_FUNCTIONS = (torch.chunk, torch.split, Tensor.chunk, Tensor.split)


class Format(Protocol):
    """A quantized format. A weight's `parts` are its tensors (codes and scales), by their names in the layer."""

    def count_columns(self, codes: Tensor) -> int:
        """Return the number of columns of the dequantized weight."""
        ...

    def dequantize(self, parts: Mapping[str, Tensor]) -> Tensor:
        """Dequantize the weight to FP32."""
        ...

    def make_layer(self, layer: nn.Linear, parts: Mapping[str, Tensor]) -> QuantizedLinear:
        """Return a quantized layer, still without weights, that can replace `layer`."""
        ...


@dataclass(frozen=True)
class Int8:
    """INT8 with one scale per row.

    In the variant ConvRot, each row was rotated in groups of `group` values before quantization, to spread outliers
    (see `kernels/int8.py`). `group` is None for a weight that was not rotated.
    """

    group: int | None

    def count_columns(self, codes: Tensor) -> int:
        return codes.shape[1]

    def dequantize(self, parts: Mapping[str, Tensor]) -> Tensor:
        return dequantize_int8(parts["weight"], parts["scale"], group=self.group, dtype=torch.float32)

    def make_layer(self, layer: nn.Linear, parts: Mapping[str, Tensor]) -> QuantizedLinear:
        return Int8Linear(layer, group=self.group)


@dataclass(frozen=True)
class Nvfp4:
    """NVFP4, which packs two 4-bit values into each byte (see `kernels/nvfp4.py`)."""

    def count_columns(self, codes: Tensor) -> int:
        return 2 * codes.shape[1]

    def dequantize(self, parts: Mapping[str, Tensor]) -> Tensor:
        return dequantize_nvfp4(parts["weight"], parts["scale"], parts["block_scale"], parts.get("column_scale"), dtype=torch.float32)

    def make_layer(self, layer: nn.Linear, parts: Mapping[str, Tensor]) -> QuantizedLinear:
        return Nvfp4Linear(layer, scales_columns="column_scale" in parts)


class QuantizedWeight(LazyTensor):
    """A lazy tensor that looks like the dequantized weight, but keeps its quantized parts.

    The parts in `by_rows` have one row for each row of the weight. Those in `shared` apply to all rows. Converting a
    checkpoint's layer names may split, join and reorder weights by rows, and these operations keep the parts. Any
    other operation gives a plain lazy tensor.
    """

    format: Format
    by_rows: Mapping[str, LazyTensor]
    shared: Mapping[str, LazyTensor]

    @staticmethod
    def of(format: Format, by_rows: Mapping[str, Any], shared: Mapping[str, Any], *, dtype: torch.dtype) -> "QuantizedWeight":
        codes = by_rows["weight"]
        outline = torch.empty(len(codes), format.count_columns(codes), dtype=dtype, device="meta")
        weight = outline.as_subclass(QuantizedWeight)
        weight.outline = outline
        weight.read = partial(_read_widened, format, by_rows, shared, outline)
        weight.is_stored = False
        weight.format = format
        weight.by_rows = by_rows
        weight.shared = shared
        return weight

    @property
    def parts(self) -> dict[str, LazyTensor]:
        return {**self.by_rows, **self.shared}

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        is_by_rows = (kwargs or {}).get("dim", 0) == 0
        if is_by_rows and func in SPLIT_FUNCTIONS and len(args) == 2:
            whole, sizes = args
            pieces = {name: func(part, sizes) for name, part in whole.by_rows.items()}
            return tuple(whole.with_rows(lambda name, at=at: pieces[name][at]) for at in range(len(pieces["weight"])))
        if is_by_rows and func is torch.cat and len(args) == 1 and _can_join(weights := args[0]):
            return weights[0].with_rows(lambda name: func([each.by_rows[name] for each in weights]))
        if func is Tensor.index_select and len(args) == 3 and args[1] == 0:
            whole, _, rows = args
            return whole.with_rows(lambda name: whole.by_rows[name].index_select(0, rows))
        return super().__torch_function__(func, types, args, kwargs)

    def with_rows(self, make: Callable[[str], Tensor]) -> "QuantizedWeight":
        """Return a weight like this one, whose parts by rows are made from their names."""
        return self.of(self.format, {name: make(name) for name in self.by_rows}, self.shared, dtype=self.dtype)


def _can_join(weights: Sequence[Any]) -> bool:
    if not all(isinstance(each, QuantizedWeight) for each in weights):
        return False
    kinds = {(each.format, *map(id, each.shared.values())) for each in weights}
    return len(kinds) == 1


def _read_widened(format: Format, by_rows: Mapping[str, LazyTensor], shared: Mapping[str, LazyTensor], outline: Tensor) -> Tensor:
    """Widen a few rows at a time: Gemma's embeddings have 4 GB in float32."""
    sliced = {name: part.read() for name, part in by_rows.items()}
    whole = {name: part.read() for name, part in shared.items()}
    weight = torch.empty_like(outline, device="cpu")
    for rows in split_rows(weight, numbers=VALUES_AT_ONCE):
        weight[rows] = format.dequantize(whole | {name: part[rows] for name, part in sliced.items()})
    return weight
