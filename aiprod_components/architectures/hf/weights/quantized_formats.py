"""Validate layers in ComfyUI's quantized formats, INT8 and NVFP4, and open their weights lazily.

A layer stores its quantized values as the tensor `weight`, and its scales as further tensors.
It also has JSON metadata (`_LayerMetadata`), which is either the tensor `comfy_quant`, or an
entry of `_quantization_metadata` in the file's header.

The metadata names the format. It also says whether the weight's columns were rotated, in groups, before quantization.
ComfyUI calls this rotation ConvRot.
"""

import math
from collections.abc import Callable, MutableMapping
from functools import cached_property
from typing import Any

import torch
from einops import rearrange
from pydantic import BaseModel, ValidationError, model_validator
from torch import Tensor

from aiprod_components.architectures.hf.weights.quantized_weights import Int8, Nvfp4, QuantizedWeight
from aiprod_components.architectures.hf.weights.single_header import TRANSFORMER_PREFIX
from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.kernels.nvfp4 import BLOCK
from aiprod_components.models.lazy_tensors import LazyTensor
from aiprod_components.models.tensor_file import TensorFile

INT8 = "int8_tensorwise"  # despite its name, it may have one scale per row
NVFP4 = "nvfp4"
ROTATION_GROUP_SIZES = (4, 16, 64, 256, 1024, 4096)  # the numbers of columns that ConvRot can rotate as one group
# NVFP4 has a scale for each block of 16 values in a row. The files store these scales as cuBLAS does: in tiles of
# 128 rows by 4 blocks.
TILE_ROWS = 128
TILE_BLOCKS = 4
# The hint at the end of each error message.
FORMATS_HINT = f"name a file in bfloat16, float8, scaled float8, GGUF, or ComfyUI's {INT8} or {NVFP4}"

# Takes a name within a layer, such as "weight_scale". Removes that tensor from the file's tensors and returns it.
# Returns None if the layer has no such tensor.
PopTensor = Callable[[str], LazyTensor | None]


class _LayerMetadata(BaseModel, extra="ignore"):
    """A layer's quantization metadata. Converters add fields of their own, which ComfyUI ignores too."""

    format: str | None = None
    convrot: bool = False
    convrot_groupsize: int = 256

    @model_validator(mode="before")
    @classmethod
    def _lift_params(cls, fields: Any) -> Any:
        """Accept fields that are nested under `params` too. Top-level fields take precedence."""
        is_nested = isinstance(fields, dict) and isinstance(fields.get("params"), dict)
        return fields["params"] | fields if is_nested else fields


class _FileMetadata(BaseModel, extra="ignore"):
    """The header's `_quantization_metadata`: the metadata of each layer, by its name."""

    layers: dict[str, _LayerMetadata] = {}


class QuantizedReader:
    """Opens the quantized weights of one file."""

    def __init__(self, file: TensorFile, *, dtype: torch.dtype) -> None:
        self._file = file
        self._dtype = dtype

    def open(self, key: str, stored: MutableMapping[str, LazyTensor]) -> QuantizedWeight:
        """Return the weight with this key, and take its scales out of `stored`.

        Raises CheckpointError for any other format, or a damaged one.
        """
        layer = key.removesuffix(".weight")
        metadata = self._read_metadata(layer)
        if metadata.format is None:  # the values alone do not show whether they are rotated, or how they are packed
            raise self._error(f"integers or four bits ({key}), and no comfy_quant that names their format")
        formats = {INT8: self._open_int8, NVFP4: self._open_nvfp4}
        if metadata.format not in formats:
            raise self._error(f"{key} in the format {metadata.format[:80]}, which is not read")
        return formats[metadata.format](key, stored[key], metadata, lambda name: stored.pop(f"{layer}.{name}", None))

    def _open_int8(self, key: str, codes: LazyTensor, metadata: _LayerMetadata, take: PopTensor) -> QuantizedWeight:
        if codes.dtype != torch.int8 or codes.ndim != 2:
            raise self._error(f"{key} as {codes.dtype} of shape {tuple(codes.shape)}, which is no matrix of int8")
        columns = codes.shape[1]
        scale = self._take_row_scales(key, take, "weight_scale", rows=len(codes))
        group = metadata.convrot_groupsize if metadata.convrot else None
        if group is not None and (group not in ROTATION_GROUP_SIZES or columns % group):
            expected = f"a power of 4 up to {ROTATION_GROUP_SIZES[-1]} that divides its {columns} columns"
            raise self._error(f"{key} with convrot_groupsize {group}, and not {expected}")
        return QuantizedWeight.of(Int8(group), {"weight": codes, "scale": scale}, {}, dtype=self._dtype)

    def _open_nvfp4(self, key: str, codes: LazyTensor, metadata: _LayerMetadata, take: PopTensor) -> QuantizedWeight:
        if codes.dtype != torch.uint8 or codes.ndim != 2 or 2 * codes.shape[1] % BLOCK:
            raise self._error(f"{key} as {codes.dtype} of shape {tuple(codes.shape)}, which is no matrix of NVFP4's blocks")
        if metadata.convrot:
            raise self._error(f"{key} in NVFP4 with convrot, which is not read")
        rows, columns = len(codes), 2 * codes.shape[1]
        by_rows = {
            "weight": codes,
            "scale": self._take_row_scales(key, take, "weight_scale_2", rows=rows),
            "block_scale": self._take_block_scales(key, take, rows=rows, blocks=columns // BLOCK),
        }
        of_inputs = take("pre_quant_scale")  # AWQ's; scaling the inputs is scaling the columns
        if of_inputs is not None and of_inputs.shape != (columns,):
            raise self._error(f"{key} with a pre_quant_scale of shape {tuple(of_inputs.shape)}, and not one for each of {columns} columns")
        shared = {} if of_inputs is None else {"column_scale": of_inputs.float()}
        return QuantizedWeight.of(Nvfp4(), by_rows, shared, dtype=self._dtype)

    def _take_row_scales(self, key: str, take: PopTensor, name: str, *, rows: int) -> Tensor:
        if (scale := take(name)) is None:
            raise self._error(f"{key} without its {name}")
        if scale.numel() != 1 and scale.shape not in ((rows,), (rows, 1)):
            raise self._error(f"{key} with a {name} of shape {tuple(scale.shape)}, and not one for the weight or each row")
        return scale.float().reshape(-1, 1).expand(rows, 1)

    def _take_block_scales(self, key: str, take: PopTensor, *, rows: int, blocks: int) -> Tensor:
        """Return the bits of each block's scale, by rows."""
        if (tiled := take("weight_scale")) is None:
            raise self._error(f"{key} without its weight_scale")
        down, across = math.ceil(rows / TILE_ROWS), math.ceil(blocks / TILE_BLOCKS)
        padded = (down * TILE_ROWS, across * TILE_BLOCKS)
        if tiled.dtype not in (torch.float8_e4m3fn, torch.uint8) or tiled.shape != padded:
            raise self._error(f"{key} with a weight_scale of {tiled.dtype} and shape {tuple(tiled.shape)}, and not of float8 and {padded}")
        tiles = tiled.view(torch.uint8).reshape(down, across, TILE_ROWS // 4, 4, TILE_BLOCKS)
        return rearrange(tiles, "down across row quarter block -> (down quarter row) (across block)")[:rows, :blocks]

    def _read_metadata(self, layer: str) -> _LayerMetadata:
        try:
            if metadata := self._header_metadata.get(layer) or self._header_metadata.get(layer.removeprefix(TRANSFORMER_PREFIX)):
                return metadata
            if (key := f"{layer}.comfy_quant") not in self._file.entries:
                return _LayerMetadata()
            text = self._file.read(key).flatten().view(torch.uint8).numpy().tobytes()
            return _LayerMetadata.model_validate_json(text)
        except ValidationError as error:
            problem = f"a damaged comfy_quant or _quantization_metadata for {layer} ({error.errors()[0]['msg']})"
            raise CheckpointError(f"{self._file.path} has {problem}", hint=repair_hint(self._file.path)) from error

    @cached_property
    def _header_metadata(self) -> dict[str, _LayerMetadata]:
        return _FileMetadata.model_validate_json(self._file.metadata.get("_quantization_metadata", "{}")).layers

    def _error(self, held: str) -> CheckpointError:
        return CheckpointError(f"{self._file.path} holds {held}; {FORMATS_HINT}")
