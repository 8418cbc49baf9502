"""Read a safetensors file without memory-mapping it. torch is imported only to read tensors, since planning reads just headers.

`safetensors.safe_open` is not used, even with `backend="pread"`, for these reasons:
- It maps the file to parse the header. If the file is then truncated, the process dies of SIGBUS.
- The memory of freed tensors stays on the process's heap.
- It allocates RAM even for the holes (unwritten regions) of a sparse file.
- It is no faster.

An unfinished download can leave a file that has its full size, but still has gaps filled with zeros. Reading detects such gaps.
"""

import errno
import math
import mmap
import os
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from pydantic import BaseModel, Field, NonNegativeInt, ValidationError

from aiprod_components.errors import CheckpointError, FileChangingError, repair_hint
from aiprod_components.files.file_changes import FileSnapshot, truncated_file_error
from aiprod_components.files.presence import list_matches
from aiprod_components.files.unfinished_downloads import check_download

if TYPE_CHECKING:
    import torch

LONGEST_HEADER = 100_000_000  # max header size in bytes, as in safetensors
# A tensor of at least this size is read into memory that `mmap` allocates, without mapping any file. Unlike the heap, such
# memory returns to the system once it is freed.
MIN_MAPPED_BYTES = 1 << 20
# To find a download's gaps, this many bytes at each end of a tensor are tested. In trained weights, they are never all zero by chance.
PROBE_BYTES = 64
# Zeros at the end of a matrix may be the padding of its rows, and not a gap. They count as padding if the previous row
# also ends in at least this many zero bytes, which is the size of the largest dtype.
ROW_END_BYTES = 8


class Dtype(NamedTuple):
    """A safetensors dtype: its size in bits, and its name in torch (None if it cannot be read)."""

    bits: int
    in_torch: str | None


DTYPES = {
    "F4": Dtype(4, None),
    "F6_E2M3": Dtype(6, None),
    "F6_E3M2": Dtype(6, None),
    "F8_E4M3": Dtype(8, "float8_e4m3fn"),
    "F8_E4M3FNUZ": Dtype(8, "float8_e4m3fnuz"),
    "F8_E5M2": Dtype(8, "float8_e5m2"),
    "F8_E5M2FNUZ": Dtype(8, "float8_e5m2fnuz"),
    "F8_E8M0": Dtype(8, "float8_e8m0fnu"),
    "BOOL": Dtype(8, "bool"),
    "BF16": Dtype(16, "bfloat16"),
    "C64": Dtype(64, "complex64"),
    **{f"F{bits}": Dtype(bits, f"float{bits}") for bits in (16, 32, 64)},
    **{f"I{bits}": Dtype(bits, f"int{bits}") for bits in (8, 16, 32, 64)},
    **{f"U{bits}": Dtype(bits, f"uint{bits}") for bits in (8, 16, 32, 64)},
}


class Entry(BaseModel, frozen=True, strict=True):
    """A tensor's entry in the header. The offsets count from the header's end."""

    dtype: str
    shape: tuple[NonNegativeInt, ...]
    data_offsets: tuple[NonNegativeInt, NonNegativeInt]


class _Header(BaseModel, extra="allow"):
    """The JSON header of a safetensors file: optional metadata, and an `Entry` under every other key."""

    __pydantic_extra__: dict[str, Entry]  # pyright: ignore[reportIncompatibleVariableOverride]  # pydantic's way to type other keys

    about: dict[str, str] | None = Field(default=None, alias="__metadata__")


class TensorFile:
    """A safetensors file with a validated header. Error messages begin with its path, followed by the text `fault`.

    Opening and reading raise CheckpointError. The error is a FileChangingError if the file may still be being copied,
    or has changed since it was opened.
    """

    def __init__(self, path: Path, *, fault: str = "is not a whole safetensors file") -> None:
        self.path = path
        self._error = fault
        self._seen = FileSnapshot([path])
        check_download(path)
        with self._reading():
            self.metadata, self.entries, self._first = self._read_header()
        self._gaps = Gaps(path, self.entries, first=self._first)

    @property
    def shapes(self) -> dict[str, tuple[int, ...]]:
        return {key: entry.shape for key, entry in self.entries.items()}

    def dtype_of(self, key: str) -> "torch.dtype":
        import torch

        stored = self.entries[key].dtype
        if (name := DTYPES[stored].in_torch) is None:
            raise CheckpointError(f"{self.path} holds {key} as {stored}, which is not read; name a file with 8 bits or more a number")
        return getattr(torch, name)

    def read(self, key: str) -> "torch.Tensor":
        """Return a tensor that shares nothing with the file."""
        entry = self.entries[key]
        with self._reading():
            tensor = read_tensor(self.path, self._first + entry.data_offsets[0], entry.shape, self.dtype_of(key))
            if _is_matrix(entry) and _has_zero_ends(tensor):
                self._check_zeros(key)
            return tensor

    def read_all(self) -> "dict[str, torch.Tensor]":
        return {key: self.read(key) for key in self.entries}

    def check_gaps(self) -> None:
        """Raise CheckpointError for a gap of zeros that a download has left, as `read` does, but without reading the tensors."""
        with self._reading():
            for key in self.entries:
                self._check_zeros(key)

    def _check_zeros(self, key: str) -> None:
        if (gap := self._gaps.find(key)) is not None:
            raise self._cut_off(gap)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        with self._seen.reading():
            try:
                yield
            except OSError as error:
                raise self._damaged(error.strerror or str(error)) from error

    def _read_header(self) -> tuple[dict[str, str], dict[str, Entry], int]:
        """Return the metadata, the entries sorted by name, and where the tensors begin."""
        with self.path.open("rb") as content:
            size = os.fstat(content.fileno()).st_size
            length = int.from_bytes(content.read(8), "little")
            if size < 8 or length == 0:  # some programs fill a file with zeros before they write it
                raise self._cut_off("it has no header")
            if length > LONGEST_HEADER:
                raise self._damaged("it does not begin with a header")
            if 8 + length > size:
                raise self._cut_off("it ends inside its header")
            try:
                header = _Header.model_validate_json(content.read(length))
            except ValidationError as error:
                first = error.errors()[0]
                raise self._damaged(f"its header is invalid: {'.'.join(map(str, first['loc']))[:200]} {first['msg']}") from error
        entries: dict[str, Entry] = dict(sorted((header.model_extra or {}).items()))
        whole = 8 + length + self._count_bytes(entries)
        if size != whole:
            refuse = self._cut_off if size < whole else self._damaged
            raise refuse(f"it has {size} bytes, and its header says {whole}")
        return header.about or {}, entries, 8 + length

    def _count_bytes(self, entries: dict[str, Entry]) -> int:
        """Add up the tensors' bytes. Raises CheckpointError unless each has the bytes of its shape, and follows the one before."""
        reached = 0
        for key, entry in sorted(entries.items(), key=lambda item: item[1].data_offsets):
            begin, end = entry.data_offsets
            if entry.dtype not in DTYPES:
                raise self._damaged(f"{key[:200]} has the unknown dtype {entry.dtype[:20]}")
            if begin != reached or 8 * (end - begin) != math.prod(entry.shape) * DTYPES[entry.dtype].bits:
                raise self._damaged(f"the offsets of {key[:200]} do not fit")
            reached = end
        return reached

    def _damaged(self, reason: str) -> CheckpointError:
        return CheckpointError(f"{self.path} {self._error} ({reason})", hint=repair_hint(self.path))

    def _cut_off(self, reason: str) -> CheckpointError:
        return truncated_file_error(self.path, f"{self.path} {self._error} ({reason})", way_out=repair_hint(self.path))


class Gaps:
    """Finds the zeros that a downloader has left in a file of full size. The offsets of `entries` count from the byte `first`.

    A model's own zeros begin with a tensor or a row. Those of a gap begin anywhere, and run on through whole matrices.
    """

    def __init__(self, path: Path, entries: dict[str, Entry], *, first: int = 0) -> None:
        self._path = path
        self._entries = entries
        self._first = first
        self._accepted: set[str] = set()  # the all-zero tensors that are the model's own

    @cached_property
    def _order(self) -> list[str]:
        return sorted(self._entries, key=lambda name: self._entries[name].data_offsets)

    def find(self, key: str) -> str | None:
        """Describe the gap in which the tensor `key` lies, or return None. Raises OSError."""
        if key in self._accepted or not _is_matrix(self._entries[key]):
            return None
        order = self._order
        with self._path.open("rb", buffering=0) as content:

            def read(name: str, start: int, stop: int) -> bytes:
                begin, end = self._entries[name].data_offsets
                span = range(self._first + begin, self._first + end)[start:stop]
                return os.pread(content.fileno(), len(span), span.start)

            def is_zero(name: str) -> bool:
                return not any(read(name, 0, PROBE_BYTES) + read(name, -PROBE_BYTES, sys.maxsize))

            if not is_zero(key):
                return None
            place = order.index(key)
            before = list(takewhile(is_zero, reversed(order[:place])))
            run = [*before, *takewhile(is_zero, order[place:])]
            is_long = sum(_is_matrix(self._entries[name]) for name in run) >= 2
            cut = order[place - len(before) - 1]
            if is_long and len(before) < place and _breaks_off(self._entries[cut], partial(read, cut)):
                return f"a download has left zeros from the middle of {cut[:200]} on"
        self._accepted.update(run)
        return None


def _is_matrix(entry: Entry) -> bool:
    return len(entry.shape) > 1 and entry.data_offsets[1] - entry.data_offsets[0] >= 2 * PROBE_BYTES


def _has_zero_ends(tensor: "torch.Tensor") -> bool:
    import torch

    content = tensor.view(-1).view(torch.uint8).numpy()
    return not (content[:PROBE_BYTES].any() or content[-PROBE_BYTES:].any())


def _breaks_off(entry: Entry, read: Callable[[int, int], bytes]) -> bool:
    """Return whether a tensor ends in zeros that are no padding: they begin inside a row, and the row before has none."""
    size = entry.data_offsets[1] - entry.data_offsets[0]
    if size < PROBE_BYTES or any(read(-PROBE_BYTES, size)):
        return False
    if len(entry.shape) < 2:
        return True
    filled = bisect_left(range(size - PROBE_BYTES), True, key=lambda place: not any(read(place, place + PROBE_BYTES)))
    row = size // entry.shape[0]
    row_begin = filled // row * row
    is_inside_row = 0 < filled - row_begin <= row - ROW_END_BYTES
    return is_inside_row and row_begin > 0 and any(read(row_begin - ROW_END_BYTES, row_begin))


def read_tensor(file: Path, start: int, shape: Sequence[int], dtype: "torch.dtype") -> "torch.Tensor":
    """Read a tensor at an offset. A large one that is a hole in the file takes no memory. Raises OSError."""
    size = math.prod(shape) * dtype.itemsize
    memory = _allocate(size)
    with file.open("rb", buffering=0) as content:
        left = memory.numpy().data
        is_hole = size >= MIN_MAPPED_BYTES and _find_data(content.fileno(), start) >= start + size
        content.seek(start)
        while left and not is_hole:
            if not (count := content.readinto(left)):
                raise OSError("it ends inside a tensor")
            left = left[count:]
    return memory.view(dtype).view(tuple(shape))


def _allocate(size: int) -> "torch.Tensor":
    """Allocate `size` bytes. From `MIN_MAPPED_BYTES` on, they are zeroed."""
    import torch

    if size < MIN_MAPPED_BYTES:
        return torch.empty(size, dtype=torch.uint8, device="cpu")
    try:
        return torch.frombuffer(mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE), dtype=torch.uint8)
    except OSError as error:  # not the file's fault
        raise MemoryError(f"main memory has no room for a tensor of {size} bytes") from error


def _find_data(descriptor: int, start: int) -> int:
    """Return where a hole at `start` ends, or `start` if there is none."""
    try:
        return os.lseek(descriptor, start, os.SEEK_DATA)
    except OSError as error:
        return os.fstat(descriptor).st_size if error.errno == errno.ENXIO else start


@contextmanager
def copy_errors(folder: Path) -> Iterator[None]:
    """Report a folder's errors as transient while weights are being copied into it: what it lacks may still arrive."""
    try:
        yield
    except CheckpointError as error:
        if isinstance(error, FileChangingError) or (file := _find_copy(folder)) is None:
            raise
        hint = f"or wait, since {file} seems to be still being copied"
        raise FileChangingError(error.message, field=error.field, hint=hint) from error


def _find_copy(folder: Path) -> Path | None:
    """Return a file of weights in a folder or its parts that is being copied, or None."""
    with suppress(OSError):  # the caller reports an unreadable folder
        for file in filter(Path.is_file, (*list_matches(folder, "*.safetensors"), *list_matches(folder, "*/*.safetensors"))):
            try:
                TensorFile(file)
            except CheckpointError as error:
                if isinstance(error, FileChangingError):
                    return file
    return None
