"""Make files of reference videos and audio, and say what diffusers reads of them."""

import base64
import io

import av
import numpy as np
from diffusers.modular_pipelines.minimax_h3 import MiniMaxH3AudioReference, MiniMaxH3ImageReference, MiniMaxH3VideoReference

from tests.support.components.architectures.diffusers.asking import pattern
from tests.support.components.media.audio import audio_file, tone
from tests.support.components.media.clips import as_file

RATE = 32_000  # of H3's sound
KINDS = {
    "reference_images": ("image_url", MiniMaxH3ImageReference),
    "reference_videos": ("video_url", MiniMaxH3VideoReference),
    "reference_sounds": ("audio_url", MiniMaxH3AudioReference),
}


def moving(count, *, height=64, width=96):
    """Frames that all differ."""
    return np.stack([np.array(pattern(max(height, width), shift=3 * number))[:height, :width] for number in range(count)])


def clip(frames, *, fps=24, sound=None, rate=RATE, turned=0, codecs=("libx264rgb", "pcm_s16le")):
    """Return a mov, by default lossless. A player turns it counterclockwise by `turned` degrees."""
    with av.open(file := io.BytesIO(), "w", format="mov") as out:
        shown = out.add_stream(codecs[0], rate=fps, options={"qp": "0", "preset": "ultrafast", "threads": "1"})
        shown.height, shown.width = frames.shape[1:3]
        shown.pix_fmt = "rgb24" if codecs[0] == "libx264rgb" else "yuv420p"
        if turned:
            shown.set_display_rotation(turned)
        if sound is not None:
            layout = "mono" if len(sound) == 1 else "stereo"
            heard = out.add_stream(codecs[1], rate=rate, layout=layout)
            samples = av.AudioFrame.from_ndarray(sound, format="fltp", layout=layout)
            samples.sample_rate, samples.pts = rate, 0
            out.mux([*heard.encode(samples), *heard.encode(None)])
        for pixels in frames:
            out.mux(shown.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")))
        out.mux(shown.encode(None))
    return file.getvalue()


def voice(seconds, *, rate=RATE, channels=2):
    return audio_file(tone(seconds, rate=rate, pitch=300.0, channels=channels), rate=rate)


def still(side=50):
    return as_file(pattern(side))


def as_fields(files):
    """Return lists of files by their fields as those of a JSON body."""
    return {
        field: [{KINDS[field][0]: f"data:application/octet-stream;base64,{base64.b64encode(each).decode()}"} for each in listed]
        for field, listed in files.items()
    }


def read_by_diffusers(files, folder):
    references = []
    for field, (_, kind) in KINDS.items():
        for index, data in enumerate(files.get(field, ())):
            (file := folder / f"{field}_{index}").write_bytes(data)
            references.append(kind.from_file(file))
    return references
