"""Decode videos that this product encoded."""

import io

import av
import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.media.readers.colours import as_rgb


def decode_video(data: bytes) -> UInt8[Tensor, "T H W 3"]:
    """Decode every frame. Never use it for uploads: these are decoded in the sandbox (`footage.py`)."""
    with av.open(io.BytesIO(data), "r") as container:
        return torch.from_numpy(np.stack([as_rgb(frame).to_ndarray() for frame in container.decode(video=0)]))
