"""Synthesize training clips for camera LoRAs: find the spans (pieces of clips) with a still camera, and move a crop over them."""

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
MIN_STILL_FRACTION = 0.25  # at least this fraction of the spans is used: those with the least camera motion, even if not still


class CameraMotion(NamedTuple):
    """Measures how far most of a frame's content moves to the `right`, `down` and `outwards`, as fractions of its sides."""

    right: float
    down: float
    outwards: float

    @property
    def distance(self) -> float:
        return max(map(abs, self))


def simulate_move(frames: Frames, move: str) -> Frames:
    """Simulate a camera move by sliding or zooming a crop over the frames. The result has half their resolution."""
    _, height, width, _ = frames.shape
    boxes = np.linspace(*CROPS[move], len(frames)) * (width, height, width, height)

    def cropped(frame: Tensor, box: Box) -> Image.Image:
        return Image.fromarray(frame.numpy()).resize((width // 2, height // 2), Image.Resampling.BICUBIC, box)

    return torch.from_numpy(np.stack([np.asarray(cropped(frame, tuple(box))) for frame, box in zip(frames, boxes, strict=True)]))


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
