"""Write and read raw frames as a NumPy file (.npy): uint8 RGB, in the shape (frames, height, width, 3)."""

import io
from collections.abc import Iterable

import numpy as np
from jaxtyping import UInt8
from numpy.lib import format as npy_format


def encode_npy(chunks: Iterable[UInt8[np.ndarray, "t H W 3"]]) -> bytes:
    """Join chunks of frames into one file."""
    parts: list[bytes] = []
    shape = (0, 0, 0, 3)
    for chunk in chunks:
        parts.append(chunk.tobytes())
        shape = (shape[0] + len(chunk), *chunk.shape[1:])
    header = io.BytesIO()
    npy_format.write_array_header_1_0(header, {"descr": "|u1", "fortran_order": False, "shape": shape})
    return b"".join([header.getvalue(), *parts])


def read_npy(data: bytes) -> UInt8[np.ndarray, "T H W 3"]:
    """Return the frames of a file that `encode_npy` wrote, as a read-only view of `data`."""
    file = io.BytesIO(data)
    npy_format.read_magic(file)
    shape, _, _ = npy_format.read_array_header_1_0(file)
    return np.frombuffer(data, np.uint8, offset=file.tell()).reshape(shape)
