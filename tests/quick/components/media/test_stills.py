"""Stills are as the frame was."""

import io
from typing import Literal

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.media.output.encode import STILL_TYPES, encode_still


@pytest.mark.parametrize("format", ["png", "webp"])
def test_a_still_is_lossless(format: Literal["png", "webp"]):
    pixels = torch.randint(0, 256, (5, 48, 64, 3), dtype=torch.uint8)[3, :, ::2]  # a view of a clip
    image = Image.open(io.BytesIO(encode_still(pixels, format=format)))
    assert (Image.MIME[image.format or ""], image.mode) == (STILL_TYPES[format], "RGB")
    torch.testing.assert_close(torch.from_numpy(np.array(image)), pixels)


def test_a_jpeg_looks_like_the_frame():
    x, y = torch.arange(64), torch.arange(48)[:, None]
    pixels = torch.stack([x * 4 + 0 * y, y * 5 + 0 * x, 255 - x * 2 - y], dim=-1).to(torch.uint8)
    image = Image.open(io.BytesIO(encode_still(pixels, format="jpeg")))
    assert Image.MIME[image.format or ""] == STILL_TYPES["jpeg"]
    difference = (torch.from_numpy(np.array(image)).int() - pixels.int()).abs()
    assert difference.max() <= 6  # of 255, from quality 95
