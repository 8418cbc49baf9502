"""Images and films that requests bring along."""

import io
from fractions import Fraction
from functools import cache

import av
import numpy as np
import torch
from PIL import Image

from aiprod_components.media.footage import check_footage
from aiprod_components.values import Footage


def picture(width: int, height: int, seed: int = 0) -> bytes:
    noise = torch.randint(0, 256, (height // 8 + 1, width // 8 + 1, 3), generator=torch.Generator().manual_seed(seed), dtype=torch.uint8)
    file = io.BytesIO()
    Image.fromarray(noise.numpy()).resize((width, height), Image.Resampling.BICUBIC).save(file, "PNG")
    return file.getvalue()


@cache
def film(*, with_sound: bool = True, pitch: float = 330.0) -> Footage:
    """A square that goes from left to right, and a tone that becomes louder."""
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as container:
        shown = container.add_stream("libx264", rate=24)
        shown.height, shown.width, shown.pix_fmt = 64, 64, "yuv420p"
        heard = container.add_stream("aac", rate=48_000, layout="stereo") if with_sound else None
        for number in range(25):
            pixels = np.full((64, 64, 3), 30, np.uint8)
            pixels[16:48, number : number + 32] = (220, 90, 30)
            container.mux(shown.encode(av.VideoFrame.from_ndarray(pixels, format="rgb24")))
        container.mux(shown.encode(None))
        if heard is not None:
            moments = np.arange(50_000) / 48_000
            wave = (0.5 * moments * np.sin(2 * np.pi * pitch * moments)).astype(np.float32)
            frame = av.AudioFrame.from_ndarray(np.stack([wave, wave]), format="fltp", layout="stereo")
            frame.sample_rate, frame.pts, frame.time_base = 48_000, 0, Fraction(1, 48_000)
            container.mux(heard.encode(frame))
            container.mux(heard.encode(None))
    return check_footage(file.getvalue(), field="reference_video")
