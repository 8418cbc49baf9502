"""Serialize a step's result for the artifact store, where the job's next attempt and other requests can reuse it.

The format is safetensors: the tensors in their memory layout, with the enclosing value described in the header. Nothing is unpickled.
Files are not fsynced, so a power cut may leave one with the right length and wrong bytes. A checksum detects that.
"""

import json
import zlib
from collections.abc import Iterable
from dataclasses import fields
from itertools import accumulate
from typing import Any

import numpy as np
import torch

from aiprod_components.errors import MissingArtifactError
from aiprod_components.tensors import AudioLatents, Latents, OpticalFlow, PromptEmbeds, TensorTree, Waveform
from deployments.messages.envelope import Sealed, TensorBytes

# The types of result that can be stored. A video is published instead.
KINDS: dict[str, type] = {kind.__name__: kind for kind in (PromptEmbeds, Latents, AudioLatents, Waveform, OpticalFlow, TensorTree, str)}
# The supported dtypes, with their names in safetensors.
DTYPES: dict[str, torch.dtype] = {
    "F64": torch.float64,
    "F32": torch.float32,
    "F16": torch.float16,
    "BF16": torch.bfloat16,
    "I64": torch.int64,
    "I32": torch.int32,
    "U8": torch.uint8,
    "BOOL": torch.bool,
}
NAMES = {dtype: name for name, dtype in DTYPES.items()}  # the reverse of DTYPES


def to_bytes(sealed: Sealed) -> memoryview:
    """Serialize a result. Each tensor is copied only once, and without the GIL, so as not to slow its transfer to the next stage.

    Raises KeyError for a type of value that cannot be stored.
    """
    kind = KINDS[sealed.kind.__name__].__name__
    tensors = {name: part for name, part in sealed.parts.items() if isinstance(part, TensorBytes)}
    # What safetensors cannot express: the value's class, each tensor's order of dimensions and true shape, and the other fields.
    about = json.dumps(
        {
            "kind": kind,
            "orders": {name: part.order for name, part in tensors.items()},
            "shapes": {name: part.shape for name, part in tensors.items()},
            "values": {name: part for name, part in sealed.parts.items() if name not in tensors},
        }
    )
    ends = list(accumulate((part.nbytes for part in tensors.values()), initial=0))
    entries: dict[str, Any] = {"__metadata__": {"aiprod": about, "crc32": _checksum(about, tensors.values())}}
    for (name, part), *between in zip(tensors.items(), ends, ends[1:], strict=False):
        dense = [part.shape[dim] for dim in part.order]
        entries[name] = {"dtype": NAMES[part.dtype], "shape": dense, "data_offsets": between}
    # The file is the header's length in 8 bytes, the header padded to a multiple of 8 bytes, and then the tensors' bytes.
    header = json.dumps(entries).encode()
    header += b" " * (-len(header) % 8)
    first = 8 + len(header)
    whole = np.empty(first + ends[-1], dtype=np.uint8)
    whole[:first] = np.frombuffer(len(header).to_bytes(8, "little") + header, dtype=np.uint8)
    for part, begin in zip(tensors.values(), ends, strict=False):
        part.write_to(whole[first + begin :][: part.nbytes])
    return whole.data


def from_bytes(data: bytes | memoryview) -> Sealed:
    """Read a stored result; its tensors stay where they are in `data`. Raises MissingArtifactError when it is damaged."""
    try:
        first = 8 + int.from_bytes(data[:8], "little")
        header = json.loads(bytes(data[8:first]))
        metadata = header.pop("__metadata__")
        about = json.loads(metadata["aiprod"])
        parts: dict[str, Any] = {name: _part(name, entry, about, memoryview(data)[first:]) for name, entry in header.items()}
        if metadata.get("crc32") not in (None, _checksum(metadata["aiprod"], parts.values())):  # None: an older version wrote it
            raise ValueError("the file is damaged")
        parts |= about["values"]
        kind = KINDS[about["kind"]]
        ordered = {f.name: parts[f.name] for f in fields(kind)} if kind is not str else parts
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise MissingArtifactError(f"the kept result of a step cannot be read ({type(error).__name__})") from error
    return Sealed(kind, ordered, ())


def _checksum(about: str, tensors: Iterable[TensorBytes]) -> str:
    checksum = zlib.crc32(about.encode())
    for tensor in tensors:
        checksum = zlib.crc32(tensor.data, checksum)
    return f"{checksum:08x}"


def _part(name: str, entry: dict[str, Any], about: dict[str, Any], tensors: memoryview) -> TensorBytes:
    begin, end = entry["data_offsets"]
    part = TensorBytes(DTYPES[entry["dtype"]], tuple(about["shapes"][name]), tuple(about["orders"][name]), tensors[begin:end])
    if len(part.data) != part.nbytes:
        raise ValueError("the file is cut off")
    return part
