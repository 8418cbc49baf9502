"""The settings of a small training run."""

from typing import Any

import torch

from aiprod_components.values import VideoShape

CPU = torch.device("cpu")
VIDEO = VideoShape(17, 64, 64, 24.0)
TINY: dict[str, Any] = {
    "model": "ltx2",
    "trigger": "zorb",
    "stored_as": "float32",
    "precision": "float32",
    "size": {"num_frames": 17, "height": 64, "width": 64, "frame_rate": 24.0},
    "steps": 5,
    "rank": 2,
    "threads": 1,
    "learning_rate": 1e-2,
    "samples": {"count": 0},
}
