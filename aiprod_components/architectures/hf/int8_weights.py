"""a layer in ComfyUI's int8 format -> a lazy weight, which also has its integers and scales

A layer has `weight` in int8, `weight_scale`, and a mark in JSON that names the format and the
rotation. The mark is the tensor `comfy_quant`, or an entry of `_quantization_metadata` in the header.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property, partial
from typing import Any

import torch
from pydantic import BaseModel, ValidationError, model_validator
from torch import Tensor

from aiprod_components.architectures.hf.single_header import WHOLE
from aiprod_components.errors import CheckpointError
from aiprod_components.kernels.float8 import AT_ONCE, split_rows
from aiprod_components.kernels.int8 import widen_int8
from aiprod_components.models.lazy_tensors import LazyTensor
from aiprod_components.models.tensor_file import TensorFile

FORMAT = "int8_tensorwise"  # also with a scale for each row
GROUPS = (4, 16, 64, 256, 1024, 4096)
WAY_OUT = f"name a file in bfloat16, float8, scaled float8, ComfyUI's int8 ({FORMAT}) or GGUF"
SPLITS = (torch.chunk, torch.split, Tensor.chunk, Tensor.split)


class Int8Weight(LazyTensor):
    """A lazy weight in floating point, with the `codes`, `scale` and `group` that it is widened from.

    diffusers' tables of names split and join weights by rows, which keeps these. Any other operation
    gives a plain lazy tensor.
    """

    codes: LazyTensor
    scale: LazyTensor
    group: int | None

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        is_by_rows = (kwargs or {}).get("dim", 0) == 0
        if is_by_rows and func in SPLITS and len(args) == 2:
            whole, sizes = args
            pieces = zip(func(whole.codes, sizes), func(whole.scale, sizes), strict=True)
            return tuple(_weight_of(*piece, group=whole.group, dtype=whole.dtype) for piece in pieces)
        if is_by_rows and func is torch.cat and len(args) == 1:
            (parts,) = args
            if all(isinstance(part, cls) and part.group == parts[0].group for part in parts):
                codes = func([part.codes for part in parts])
                scale = func([part.scale for part in parts])
                return _weight_of(codes, scale, group=parts[0].group, dtype=parts[0].dtype)
        return super().__torch_function__(func, types, args, kwargs)


def _weight_of(codes: Any, scale: Any, *, group: int | None, dtype: torch.dtype) -> Int8Weight:
    outline = torch.empty(codes.shape, dtype=dtype, device="meta")
    weight = outline.as_subclass(Int8Weight)
    weight.outline = outline
    weight.read = partial(_read_widened, codes, scale, group=group, dtype=dtype)
    weight.is_stored = False
    weight.codes = codes
    weight.scale = scale
    weight.group = group
    return weight


def _read_widened(codes: LazyTensor, scale: LazyTensor, *, group: int | None, dtype: torch.dtype) -> Tensor:
    """Widen a few rows at a time: Gemma's embeddings have 4 GB in float32."""
    integers, scales = codes.read(), scale.read()
    weight = torch.empty_like(integers, dtype=dtype)
    for rows in split_rows(integers, numbers=AT_ONCE):
        weight[rows] = widen_int8(integers[rows], scales[rows], group=group, dtype=torch.float32)
    return weight


class _Mark(BaseModel, extra="ignore"):
    """What a file says of a layer. Converters add fields of their own, which ComfyUI ignores too."""

    format: str | None = None
    convrot: bool = False
    convrot_groupsize: int = 256

    @model_validator(mode="before")
    @classmethod
    def _lift_params(cls, fields: Any) -> Any:
        is_nested = isinstance(fields, dict) and isinstance(fields.get("params"), dict)
        return fields["params"] | fields if is_nested else fields


class _Marks(BaseModel, extra="ignore"):
    layers: dict[str, _Mark] = {}


class Int8Reader:
    """Opens the weights that a file holds as integers."""

    def __init__(self, file: TensorFile, *, dtype: torch.dtype) -> None:
        self._file = file
        self._dtype = dtype

    def open(self, key: str, codes: LazyTensor, scale: LazyTensor | None) -> Int8Weight:
        """Return the weight with this key. Raises CheckpointError for any other format, or a damaged one."""
        mark = self._read_mark(key.removesuffix(".weight"))
        if mark.format is None:  # the numbers do not tell whether they are rotated
            raise self._error(f"integers or four bits ({key}), and no comfy_quant that names their format")
        if mark.format != FORMAT:
            raise self._error(f"{key} in the format {mark.format[:80]}, which is not read")
        if codes.dtype != torch.int8 or codes.ndim != 2:
            raise self._error(f"{key} as {codes.dtype} of shape {tuple(codes.shape)}, which is no matrix of int8")
        rows, columns = codes.shape
        if scale is None:
            raise self._error(f"{key} without its weight_scale")
        if scale.numel() != 1 and scale.shape not in ((rows,), (rows, 1)):
            raise self._error(f"{key} with scales of shape {tuple(scale.shape)}, and not one for the weight or each row")
        group = mark.convrot_groupsize if mark.convrot else None
        if group is not None and (group not in GROUPS or columns % group):
            expected = f"a power of 4 up to {GROUPS[-1]} that divides its {columns} columns"
            raise self._error(f"{key} with convrot_groupsize {group}, and not {expected}")
        return _weight_of(codes, scale.float().reshape(-1, 1).expand(rows, 1), group=group, dtype=self._dtype)

    def _read_mark(self, layer: str) -> _Mark:
        try:
            if mark := self._header_marks.get(layer) or self._header_marks.get(layer.removeprefix(WHOLE)):
                return mark
            if (key := f"{layer}.comfy_quant") not in self._file.entries:
                return _Mark()
            return _Mark.model_validate_json(self._file.read(key).flatten().view(torch.uint8).numpy().tobytes())
        except ValidationError as error:
            fault = f"a damaged comfy_quant or _quantization_metadata for {layer} ({error.errors()[0]['msg']})"
            raise CheckpointError(f"{self._file.path} has {fault}; fetch it again") from error

    @cached_property
    def _header_marks(self) -> dict[str, _Mark]:
        return _Marks.model_validate_json(self._file.metadata.get("_quantization_metadata", "{}")).layers

    def _error(self, held: str) -> CheckpointError:
        return CheckpointError(f"{self._file.path} holds {held}; {WAY_OUT}")
