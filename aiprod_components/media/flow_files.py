"""Parse the optical flow that a request sends as a base64-encoded NumPy file. This does not import torch."""

import base64
import io
from tokenize import TokenError

import numpy as np
from jaxtyping import Float

# The base64 text is limited because it is stored with its job. This is enough for 32 frames of 32 x 32 vectors in float32.
MAX_FLOW_CHARACTERS = 400_000
MAX_DISPLACEMENT = 10_000  # how many pixels a vector may move in x or in y


def read_flow(text: str) -> Float[np.ndarray, "T H W 2"]:
    """Decode the flow to float32. Raises ValueError, whose message says what the text must be."""
    try:
        file = io.BytesIO(base64.b64decode(text))
        # Parse the file by hand. `np.load` would allocate an array of whatever size the header claims.
        np.lib.format.read_magic(file)  # checks the signature of a .npy file, and moves past it
        shape, is_fortran, dtype = np.lib.format.read_array_header_1_0(file)
        flow = np.frombuffer(file.read(), dtype).reshape(shape, order="F" if is_fortran else "C")
    except (ValueError, TypeError, SyntaxError, TokenError, RecursionError) as error:
        raise ValueError("must be a file of numpy.save in base64") from error
    has_flow_shape = flow.ndim == 4 and flow.shape[3] == 2 and flow.size > 0
    is_numeric = dtype.kind in "fiu"  # float, signed or unsigned integer
    if not (has_flow_shape and is_numeric):
        raise ValueError(f"must be numbers in the shape (frames, rows, columns, 2), not {dtype.name} in {flow.shape}")
    # NaN fails this comparison too.
    if not (np.abs(flow.astype(np.float64)) <= MAX_DISPLACEMENT).all():
        raise ValueError(f"must have finite numbers of at most {MAX_DISPLACEMENT} pixels")
    return flow.astype(np.float32)
