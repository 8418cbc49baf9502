"""Read the tensors of a GGUF file into ordinary memory, one at a time, without memory-mapping the file.

If a mapped file is overwritten, the process can crash. The `gguf` library always maps the file that it reads.
So the library gets only a temporary copy of the header, and this module reads the tensors itself.
"""

from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import torch
from torch import Tensor

from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.files.file_changes import FileSnapshot, truncated_file_error
from aiprod_components.files.unfinished_downloads import check_download
from aiprod_components.models.tensor_file import Entry, Gaps, read_tensor

MAGIC = b"GGUF"  # the first bytes of every GGUF file
# How much of a file is copied as its header: 16 MiB. A header that holds a tokenizer can be large, but a diffusion
# transformer has no tokenizer.
HEADER_BYTES = 1 << 24


def read_gguf(file: Path) -> dict[str, Tensor]:
    """Return a file's tensors in the form that diffusers expects. Raises CheckpointError."""
    check_download(file)
    with FileSnapshot([file]).reading():  # raises an error if the file changes while it is read
        try:
            entries = _list_entries(file)
            _check_gaps(file, entries)
            return {entry.name: _read_entry(file, entry) for entry in entries}
        except (ValueError, LookupError, OSError) as error:
            raise CheckpointError(_describe_error(file, error), hint=_hint_for(file)) from error


def _list_entries(file: Path) -> list[Any]:
    """Return the name, type, shape and offset of each tensor, as the `gguf` library reads them from a copy of the header."""
    from gguf import GGUFReader

    with file.open("rb") as content, NamedTemporaryFile() as copy:
        head = content.read(HEADER_BYTES)
        copy.write(head)
        copy.truncate(file.stat().st_size)  # pad to the real size, which the library expects; the padding is sparse
        copy.flush()
        try:
            return GGUFReader(copy.name).tensors
        except (ValueError, LookupError) as error:
            # A file that begins like GGUF, but cannot be parsed, is reported as truncated.
            # This includes a file that ends within the four magic bytes.
            if MAGIC.startswith(head[: len(MAGIC)]):
                raise truncated_file_error(file, _describe_error(file, error), way_out=_hint_for(file)) from error
            raise


def _check_gaps(file: Path, entries: list[Any]) -> None:
    """Raise CheckpointError if the file has a gap: a stretch of zeros that an interrupted download never filled."""
    places = dict[str, Entry]()
    for entry in entries:
        begin = int(entry.data_offset)
        places[entry.name] = Entry(dtype=entry.tensor_type.name, shape=entry.data.shape, data_offsets=(begin, begin + int(entry.n_bytes)))
    gaps = map(Gaps(file, places).find, places)
    if gap := next(filter(None, gaps), None):
        raise truncated_file_error(file, f"{file} is not a whole GGUF file ({gap})", way_out=repair_hint(file))


def _read_entry(file: Path, entry: Any) -> Tensor:
    from diffusers.quantizers.gguf.utils import SUPPORTED_GGUF_QUANT_TYPES, GGUFParameter

    kind = entry.tensor_type
    is_quantized = kind.name not in ("F32", "F16")
    if is_quantized and kind not in SUPPORTED_GGUF_QUANT_TYPES:
        known = ", ".join(sorted(each.name for each in SUPPORTED_GGUF_QUANT_TYPES))
        raise ValueError(f"{entry.name} is {kind.name}, and diffusers reads {known}")
    tensor = read_tensor(file, entry.data_offset, entry.data.shape, getattr(torch, entry.data.dtype.name))
    return GGUFParameter(tensor, quant_type=kind) if is_quantized else tensor  # pyright: ignore[reportCallIssue]  # its __new__ takes it


def _hint_for(file: Path) -> str:
    return f"{repair_hint(file)}, or name another file"


def _describe_error(file: Path, error: Exception) -> str:
    return f"{file} cannot be read as GGUF ({' '.join(str(error).split())[:200]})"
