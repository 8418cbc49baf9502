"""Test that a GIF's frames are as faithful as median cut makes them, which is ten times as slow."""

import io

import av
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod.cli.videos.outputs import write_output
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.tensors import Frames


def psnr(image, original):
    error = np.asarray(image.convert("RGB"), float) - np.asarray(original)
    return 10 * np.log10(255**2 / np.mean(error**2))


@pytest.mark.parametrize("brightest", [255, 40], ids=["many colours", "dark"])
def test_a_gif_loses_at_most_half_a_decibel_to_median_cut(brightest, tmp_path):
    clouds = np.random.default_rng(0).integers(0, brightest, (6, 8, 3), np.uint8)
    pixels = np.array(Image.fromarray(clouds).resize((384, 256), Image.Resampling.BICUBIC))
    video = encode_mp4(Frames(torch.from_numpy(pixels).expand(1, 2, -1, -1, -1), 16.0))
    with av.open(io.BytesIO(video)) as container:
        frame = next(container.decode(video=0)).to_image()
    write_output(video, tmp_path / "clouds.gif")
    with Image.open(tmp_path / "clouds.gif") as gif:
        assert psnr(gif, frame) >= psnr(frame.quantize(256, Image.Quantize.MEDIANCUT), frame) - 0.5


def test_a_gif_keeps_a_thin_line_between_the_rows_of_its_sample(tmp_path):
    pixels = torch.full((1, 2, 704, 1280, 3), 255, dtype=torch.uint8)
    pixels[:, :, 98:102] = 0
    write_output(encode_mp4(Frames(pixels, 16.0)), tmp_path / "line.gif")
    with Image.open(tmp_path / "line.gif") as gif:
        assert gif.convert("L").getpixel((640, 100)) < 20
