"""Small runs that train a whole model on real footage."""

from contextlib import contextmanager
from functools import partial
from itertools import islice

import av
import numpy as np

from aiprod.training.pretrain.parts import REQUIRED
from aiprod.training.pretrain.planner import plan_model
from aiprod.training.pretrain.run import train_model
from aiprod_components.media.output.encoders import X264_PARAMS
from tests.support.aiprod.training.awkward import tone, write
from tests.support.aiprod.training.runs import Killed
from tests.support.footage import footage

TRAINED = (*REQUIRED, "tiny_decoder")
SIZE = {"width": 64, "height": 64, "num_frames": 17}
STREET = "A secret street, in a tracking shot"
RABBIT = "A secret rabbit at golden hour"


def real_frames(name, *, width=96, height=64, count=None):
    with av.open(str(footage(name))) as film:
        return np.stack([frame.to_ndarray(format="rgb24", width=width, height=height) for frame in islice(film.decode(video=0), count)])


def write_footage(folder):
    """Write two silent clips of a street, of two lengths, and two of a rabbit with a sound."""
    street, rabbit = real_frames("bikes"), real_frames("bigbuckbunny")
    write_clip = partial(write, options={"x264-params": X264_PARAMS})  # the same bytes each time, since a run orders clips by their digests
    write_clip(folder / "street-1.mp4", street[32:62], caption=STREET, heard=False)
    write_clip(folder / "street-2.mp4", street[140:153], caption=STREET, heard=False)
    write_clip(folder / "rabbit-1.mp4", rabbit[:18], caption=RABBIT, samples=tone(0.2, 1.2))
    write_clip(folder / "rabbit-2.mp4", rabbit[60:78], caption=RABBIT, samples=tone(0.5, 1.2, pitch=660))
    return folder


def quick_wishes(t5, output):
    batches = {part: {"batch": 2} for part in TRAINED}
    machine = {"device": "cpu", "threads": 1, "precision": "float32"}
    return {"new_model": "tiny", "output": str(output), "text_encoder": str(t5), "size": SIZE, "steps": 2, **machine, **batches}


class Watching:
    """Keeps what a run says, and kills it after the first step of the part with this title."""

    def __init__(self, kills=None):
        self.kills = kills
        self.said = []

    def say(self, text):
        self.said.append(text)

    def warn(self, text):
        self.said.append(text)

    @contextmanager
    def progress_bar(self, what, total):
        def watch(done):
            if what == self.kills:
                raise Killed

        yield watch


def plan(source, user_settings, *, folder, parts=()):
    return plan_model(source, user_settings, parts=parts, folder=folder, watcher=Watching())


def train(source, user_settings, *, folder, parts=(), watcher=None):
    run = plan(source, user_settings, folder=folder, parts=parts)
    run.folder.mkdir(parents=True, exist_ok=True)
    train_model(run, watcher=watcher or Watching())
    return run


def weights_in(model):
    return {str(file.relative_to(model)): file.read_bytes() for file in model.rglob("*.safetensors")}
