"""Serialize a step's result for the artifact store, where the job's next attempt and other requests can reuse it.

A result is usually a dataclass with tensors, such as `Latents`. The file format is safetensors, so nothing is unpickled.
The tensors keep their memory layout. The header holds the name of the result's class, and its other fields.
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
from aiprod_components.tensors import AudioLatents, EncodedFile, Latents, OpticalFlow, PromptEmbeds, Tail, TensorTree, Waveform
from deployments.messages.envelope import Envelope, TensorBytes

# The classes of result that can be stored, by name. A finished video is not among them: it is stored as a media file.
STORABLE_CLASSES: dict[str, type] = {
    kind.__name__: kind for kind in (PromptEmbeds, Latents, AudioLatents, Waveform, OpticalFlow, Tail, TensorTree, EncodedFile, str)
}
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
DTYPE_NAMES = {dtype: name for name, dtype in DTYPES.items()}  # the reverse of DTYPES


def to_bytes(envelope: Envelope) -> memoryview:
    """Serialize an envelope's result.

    Each tensor is copied only once, and without the GIL. The result travels to the next stage meanwhile, and must not be slowed.
    Raises KeyError for a type of value that cannot be stored.
    """
    kind = STORABLE_CLASSES[envelope.kind.__name__].__name__  # the lookup raises the KeyError for an unsupported class
    tensors = {name: part for name, part in envelope.parts.items() if isinstance(part, TensorBytes)}
    # Describe what safetensors cannot express. "orders" has each tensor's dimensions, from the largest stride to the
    # smallest. "shapes" has the original shapes, and "values" has the fields that are not tensors.
    description = json.dumps(
        {
            "kind": kind,
            "orders": {name: part.order for name, part in tensors.items()},
            "shapes": {name: part.shape for name, part in tensors.items()},
            "values": {name: part for name, part in envelope.parts.items() if name not in tensors},
        }
    )
    # Where each tensor's bytes begin, followed by where the last one ends.
    offsets = list(accumulate((part.nbytes for part in tensors.values()), initial=0))
    entries: dict[str, Any] = {"__metadata__": {"aiprod": description, "crc32": _checksum(description, tensors.values())}}
    for (name, part), begin, end in zip(tensors.items(), offsets, offsets[1:], strict=False):
        shape_in_memory = [part.shape[dim] for dim in part.order]
        entries[name] = {"dtype": DTYPE_NAMES[part.dtype], "shape": shape_in_memory, "data_offsets": [begin, end]}
    # The file is the header's length in 8 bytes, the header padded to a multiple of 8 bytes, and then the tensors' bytes.
    header = json.dumps(entries).encode()
    header += b" " * (-len(header) % 8)
    data_start = 8 + len(header)
    file_bytes = np.empty(data_start + offsets[-1], dtype=np.uint8)
    file_bytes[:data_start] = np.frombuffer(len(header).to_bytes(8, "little") + header, dtype=np.uint8)
    for part, begin in zip(tensors.values(), offsets, strict=False):
        part.write_to(file_bytes[data_start + begin :][: part.nbytes])
    return file_bytes.data


def from_bytes(data: bytes | memoryview) -> Envelope:
    """Read a stored result; its tensors stay where they are in `data`. Raises MissingArtifactError when it is damaged."""
    try:
        data_start = 8 + int.from_bytes(data[:8], "little")
        header = json.loads(bytes(data[8:data_start]))
        metadata = header.pop("__metadata__")
        description = json.loads(metadata["aiprod"])
        parts: dict[str, Any] = {name: _part(name, entry, description, memoryview(data)[data_start:]) for name, entry in header.items()}
        if metadata.get("crc32") not in (None, _checksum(metadata["aiprod"], parts.values())):  # None: an older version wrote it
            raise ValueError("the file is damaged")
        parts |= description["values"]
        kind = STORABLE_CLASSES[description["kind"]]
        ordered = {f.name: parts[f.name] for f in fields(kind)} if kind is not str else parts
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise MissingArtifactError(f"the kept result of a step cannot be read ({type(error).__name__})") from error
    return Envelope(kind, ordered, ())


def _checksum(description: str, tensors: Iterable[TensorBytes]) -> str:
    checksum = zlib.crc32(description.encode())
    for tensor in tensors:
        checksum = zlib.crc32(tensor.data, checksum)
    return f"{checksum:08x}"


def _part(name: str, entry: dict[str, Any], description: dict[str, Any], tensors: memoryview) -> TensorBytes:
    begin, end = entry["data_offsets"]
    part = TensorBytes(DTYPES[entry["dtype"]], tuple(description["shapes"][name]), tuple(description["orders"][name]), tensors[begin:end])
    if len(part.data) != part.nbytes:
        raise ValueError("the file is cut off")
    return part
