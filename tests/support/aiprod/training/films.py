"""Films as cameras and editors write them, with scenes that a test can tell apart."""

from fractions import Fraction

import av
import numpy as np
from PIL import Image

SIZE = (192, 108)


def scene(colour, count, *, size=SIZE, speed=2):
    """Return a pan over a texture in which red (0), green (1) or blue (2) dominates."""
    coarse = np.random.default_rng(colour).integers(20, 120, (9, 16, 3), np.uint8)
    still = np.array(Image.fromarray(coarse).resize(size, Image.Resampling.BICUBIC))
    still[..., colour % 3] += 110
    return np.stack([np.roll(still, speed * number, axis=1) for number in range(count)])


def write_film(file, frames, *, rate=25, times=None, codec="libx264", pixels="yuv420p", options=None, format=None, **traits):
    """Write frames, at these `times` in seconds if there are any. `traits` are a `rotation`, or a `field_order`: tff or bff."""
    file.parent.mkdir(parents=True, exist_ok=True)
    unit = 1 / Fraction(rate) if times is None else Fraction(1, 90_000)
    with av.open(str(file), "w", format=format) as film:
        usual = {"crf": "12", "preset": "veryfast"} if codec == "libx264" else {"b": "8000000"}
        interlacing = {"flags": "+ildct+ilme"} if "field_order" in traits else {}
        stream = film.add_stream(codec, rate=rate, options=usual | interlacing | (options or {}))
        stream.height, stream.width = frames.shape[1:3]
        stream.pix_fmt = pixels
        stream.codec_context.time_base = unit
        if "rotation" in traits:
            stream.set_display_rotation(traits["rotation"])
        for number, image in enumerate(frames):
            frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(image), "rgb24")
            frame.pts = number if times is None else round(times[number] / unit)
            frame.time_base = unit
            film.mux(stream.encode(_flagged(frame.reformat(format=pixels), traits["field_order"]) if interlacing else frame))
        film.mux(stream.encode(None))
    return file


def _flagged(frame, field_order):
    graph = av.filter.Graph()
    source = graph.add_buffer(width=frame.width, height=frame.height, format=frame.format, time_base=frame.time_base)
    graph.link_nodes(source, graph.add("setfield", field_order), graph.add("buffersink")).configure()
    graph.push(frame)
    return graph.pull()


def read_clip(file):
    """Return a clip's frames as FFmpeg shows them, and its rate."""
    with av.open(str(file)) as clip:
        frames = np.stack([frame.to_ndarray(format="rgb24") for frame in clip.decode(video=0)])
        return frames, clip.streams.video[0].average_rate


def colours_of(frames):
    return frames.mean(axis=(1, 2)).argmax(axis=1).tolist()
