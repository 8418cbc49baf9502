"""Synthesize training clips for the LoRAs that move the camera, such as `dolly_in`.

First find the spans (pieces of clips) in which the real camera stands still. Then simulate a camera move, by moving a
crop over the frames of such a span.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Float
from PIL import Image
from torch import Tensor

from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.pixels import Frames

Box = tuple[float, float, float, float]  # left, top, right and bottom, as fractions of the frame

WHOLE, CENTRE = (0.0, 0.0, 1.0, 1.0), (0.2, 0.2, 0.8, 0.8)
LEFT, RIGHT = (0.0, 0.15, 0.7, 0.85), (0.3, 0.15, 1.0, 0.85)
TOP, BOTTOM = (0.15, 0.0, 0.85, 0.7), (0.15, 0.3, 0.85, 1.0)
# For each camera move, the crops of a span's first and last frame.
CROPS: Mapping[str, tuple[Box, Box]] = {
    "dolly_in": (WHOLE, CENTRE),
    "dolly_out": (CENTRE, WHOLE),
    "dolly_left": (RIGHT, LEFT),
    "dolly_right": (LEFT, RIGHT),
    "jib_up": (BOTTOM, TOP),
    "jib_down": (TOP, BOTTOM),
    "static": (WHOLE, WHOLE),
}
MAX_STILL_MOTION = 0.1  # a camera counts as still if it moves at most this fraction of the frame's side during a span
# At least this fraction of the spans is used. If too few are still, the spans with the least camera motion are added.
MIN_STILL_FRACTION = 0.25


class CameraMotion(NamedTuple):
    """Holds how far most of the image moves during a clip. The values are fractions of the frame's width or height."""

    right: float
    down: float
    outwards: float  # away from the centre, as when the camera zooms in

    @property
    def distance(self) -> float:
        """The largest of the three motions, whatever its direction."""
        return max(map(abs, self))


def simulate_move(frames: Frames, move: str) -> Frames:
    """Simulate a camera move by sliding or zooming a crop over the frames. The result has half their resolution."""
    _, height, width, _ = frames.shape
    # One crop per frame, in pixels, interpolated between the move's first and last crop.
    boxes = np.linspace(*CROPS[move], len(frames)) * (width, height, width, height)

    def cropped(frame: Tensor, box: Box) -> Image.Image:
        return Image.fromarray(frame.numpy()).resize((width // 2, height // 2), Image.Resampling.BICUBIC, box)

    cropped_frames = [np.asarray(cropped(frame, tuple(box))) for frame, box in zip(frames, boxes, strict=True)]
    return torch.from_numpy(np.stack(cropped_frames))


def camera_motion(flow: Float[Tensor, "T 2 H W"]) -> CameraMotion:
    """Estimate a clip's total camera motion from its optical flow. Medians over the pixels ignore objects that move by themselves."""
    _, _, height, width = flow.shape
    moves = rearrange(flow, "t xy h w -> t (h w) xy") / torch.tensor([width, height])
    positions = torch.cartesian_prod(torch.linspace(-0.5, 0.5, height), torch.linspace(-0.5, 0.5, width)).flip(1)
    shift = moves.median(dim=1, keepdim=True).values
    # The zoom that each pixel implies: its motion, less the common shift, along its direction from the centre.
    zoom = ((moves - shift) * positions).sum(dim=2) / positions.square().sum(dim=1)
    right, down = shift.sum(dim=(0, 1)).tolist()
    return CameraMotion(right, down, zoom.nanmedian(dim=1).values.sum().item())


def still_spans(spans: Sequence[Span], motion_of: Callable[[Span], CameraMotion]) -> list[Span]:
    """Return the spans whose camera stands still, in their order."""
    distances = [motion_of(span).distance for span in spans]
    limit = max(MAX_STILL_MOTION, sorted(distances)[int(MIN_STILL_FRACTION * len(spans))]) if spans else MAX_STILL_MOTION
    return [span for span, distance in zip(spans, distances, strict=True) if distance <= limit]
