"""Convert a video into a GIF, with a palette for each frame."""

import io
import math
from itertools import pairwise

import av
import numpy as np
from numpy.typing import NDArray
from PIL import Image

MAX_RATE = 50  # frames per second; browsers show a frame that is shorter than 20 ms for 100 ms
SAMPLE_PIXELS = 8000  # a palette is chosen from about so many pixels, since median cut takes a second for a whole frame
SAMPLE_COLOURS = 244  # of a palette's 256; the others are for small things that the sample misses
KMEANS_CHANGES = 2000  # k-means refines the palette until fewer pixels change their colour; this regains what the sample loses
MAX_EXACT_COLOURS = 50_000  # a frame with more colours is mapped to its palette coarsely, which is faster and there loses little
COLOURS_AT_ONCE = 1024  # whose distances to the palette fit into the CPU's cache


def as_gif(video: bytes) -> bytes:
    """Return a looping GIF that lasts as long as the video."""
    with av.open(io.BytesIO(video), "r") as container:
        stream = container.streams.video[0]
        rate = float(stream.average_rate or 25)
        frames = list(container.decode(stream))
    if rate > MAX_RATE:
        count = max(round(len(frames) * MAX_RATE / rate), 1)
        frames = [frames[number * len(frames) // count] for number in range(count)]
        rate = MAX_RATE
    # A GIF counts hundredths of a second: each frame ends at the nearest one, so that the whole lasts as long as the video.
    ends = [round(100 * number / rate) for number in range(len(frames) + 1)]
    durations = [10 * (end - begin) for begin, end in pairwise(ends)]
    first, *others = [_quantize(frame.to_image()) for frame in frames]
    file = io.BytesIO()
    first.save(file, "GIF", save_all=True, append_images=others, duration=durations, loop=0, optimize=False)
    return file.getvalue()


def _quantize(frame: Image.Image) -> Image.Image:
    """Reduce a frame to 256 colours. Pillow's default method, an octree, loses up to 3 dB on photos and more on dark scenes."""
    stride = max(round(math.sqrt(frame.width * frame.height / SAMPLE_PIXELS)), 1)
    sample = frame.resize((math.ceil(frame.width / stride), math.ceil(frame.height / stride)), Image.Resampling.NEAREST)
    chosen = sample.quantize(SAMPLE_COLOURS, Image.Quantize.MEDIANCUT, kmeans=KMEANS_CHANGES)
    palette = _with_rare_colours(chosen.getpalette() or [], frame)
    counted = frame.getcolors(MAX_EXACT_COLOURS)
    if counted is None:
        # Pillow rounds each channel down to a multiple of 4 before it looks for the nearest colour. A lowered palette offsets that.
        chosen.putpalette([max(value - 2, 0) for value in palette])
        indexed = frame.quantize(palette=chosen, dither=Image.Dither.NONE)
    else:
        indexed = _map_exactly(frame, np.array([colour for _, colour in counted], np.uint8), palette)
    indexed.putpalette(palette)
    return indexed


def _with_rare_colours(palette: list[int], frame: Image.Image) -> list[int]:
    """Fill a palette with the colours that it lacks most, such as that of a thin line. The candidates come from every pixel."""
    entries = np.reshape(palette, (-1, 3))
    candidates = np.reshape(frame.quantize(256, Image.Quantize.FASTOCTREE).getpalette() or [], (-1, 3))
    distances = np.square(candidates[:, None] - entries).sum(axis=2).min(axis=1)
    added = list[int]()
    for _ in range(256 - len(entries)):
        farthest = candidates[distances.argmax()]
        added += farthest.tolist()
        distances = np.minimum(distances, np.square(candidates - farthest).sum(axis=1))
    return palette + added


def _map_exactly(frame: Image.Image, colours: NDArray[np.uint8], palette: list[int]) -> Image.Image:
    """Return the index of each pixel's nearest colour in the palette. Smooth frames would show bands with Pillow's rounding.

    `colours` has a row for each distinct colour of the frame.
    """
    entries = np.array(palette, np.float32).reshape(-1, 3)
    half_squares = np.square(entries).sum(axis=1) / 2
    index_of = np.empty(2**24, np.uint8)  # by a colour's three bytes as one number
    for start in range(0, len(colours), COLOURS_AT_ONCE):
        some = colours[start : start + COLOURS_AT_ONCE]
        distances = half_squares - some @ entries.T  # half their squares, but for a constant in each row
        index_of[some @ (1, 2**8, 2**16)] = distances.argmin(axis=1)
    pixels = np.frombuffer(frame.tobytes("raw", "RGBX"), "<u4") & 0xFFFFFF
    return Image.fromarray(index_of[pixels].reshape(frame.height, frame.width))
