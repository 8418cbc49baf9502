"""Define the colours of the shapes and backgrounds in the miniature demo model's training videos.

This module does not import torch.
"""

from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    import numpy as np
    from torch import Tensor

    Tones = TypeVar("Tones", np.ndarray, Tensor)  # an array of RGB colours, with values from 0 to 255

# The colours of the shapes, as RGB.
COLOURS: dict[str, tuple[int, int, int]] = {
    "red": (220, 40, 40),
    "green": (50, 180, 60),
    "blue": (50, 90, 235),
    "yellow": (245, 220, 50),
    "purple": (140, 60, 190),
    "orange": (245, 140, 30),
    "cyan": (60, 215, 230),
    "white": (245, 245, 245),
    "pink": (250, 145, 195),
}
BACKGROUNDS: dict[str, tuple[int, int, int]] = {
    "black": (10, 10, 12),
    "gray": (115, 115, 118),
    "navy": (15, 25, 75),
    "brown": (95, 60, 35),
    "teal": (15, 105, 105),
}


def lighter(tones: "Tones") -> "Tones":
    """Return a lighter tone of each background colour. A pattern, such as stripes, alternates between the two tones."""
    return tones * 1.2 + 22
