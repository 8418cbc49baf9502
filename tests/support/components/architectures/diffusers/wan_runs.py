"""Short clips of real footage, and quick runs of a tiny Wan on them."""

from itertools import islice

import av
import numpy as np
import torch

from aiprod.training.data.cache import Cache, default_cache
from aiprod.training.finetune.flow import training_prompts
from aiprod.training.finetune.planner import plan_run
from aiprod.training.hooks import hooks_of
from aiprod_components.families.training import Placement
from tests.support.aiprod.training.awkward import write
from tests.support.aiprod.training.runs import Quiet
from tests.support.footage import footage

CPU = torch.device("cpu")
SIDE, FRAMES = 64, 5
KINDS = ("wan-2.2-5b", "wan-2.2-a14b", "wan-2.2-a14b-i2v", "wan-2.1", "wan-2.1-i2v", "wan-flf2v")
QUICK = {
    "model": "it",
    "name": "zorb",
    "stored_as": "float32",
    "precision": "float32",
    "size": {"num_frames": FRAMES, "height": SIDE, "width": SIDE, "frame_rate": 16.0},
    "steps": 3,
    "rank": 2,
    "threads": 1,
    "learning_rate": 1e-2,
    "samples": {"count": 0},
}


def write_clips(folder, starts, *, frames=FRAMES):
    """Write the clips of a street that begin at these frames."""
    with av.open(footage("bikes")) as film:
        decoded = islice(film.decode(video=0), max(starts) + frames)
        pixels = np.stack([frame.to_ndarray(format="rgb24", width=SIDE, height=SIDE) for frame in decoded])
    for start in starts:
        write(folder / f"{start}.mp4", pixels[start : start + frames], caption="bicycles in a street", heard=False)
    return folder


def planned(clips, weights, folder, **user_settings):
    return plan_run(clips, QUICK | {"weights": str(weights)} | user_settings, folder=folder, watcher=Quiet())


def encoded(run):
    """Return the examples and the prompts of a run."""
    cache, texts = Cache(default_cache(), run.family, device=CPU), training_prompts(run.recipe, [clip.row.caption for clip in run.used])
    return cache.encode_clips(run.used, watch=lambda done: None), cache.encode_texts(texts, watch=lambda done: None)


def network_of(expert, **placement):
    return hooks_of(expert.family).network(expert.family, Placement(CPU, **placement))
