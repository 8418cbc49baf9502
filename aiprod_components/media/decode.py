"""Decode a video that AIPROD itself has encoded, for example to measure its quality."""

import io

import av
import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.media.readers.colours import as_rgb


def decode_video(data: bytes) -> UInt8[Tensor, "T H W 3"]:
    """Decode every frame to RGB, in this process.

    Never use this for uploads. They are not trusted, so `footage.py` decodes them in a sandbox.
    """
    with av.open(io.BytesIO(data), "r") as container:
        return torch.from_numpy(np.stack([as_rgb(frame).to_ndarray() for frame in container.decode(video=0)]))
