"""Train the tiny VAE with the default number of crops from each decoded clip, and with four; writes results/training_crops.json.

python -m benchmarks.training.crops [--steps 512 --seeds 2]

A clip is a piece of one of two real films, and the last fifth of each film is held out. The pool has as few clips as at the specified size.
"""

import json
import random
import sys
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from itertools import product
from pathlib import Path
from unittest.mock import patch

import torch

from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.vae import VAEObjective
from aiprod.training.pretrain import pixels
from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.part_recipes import vae_recipe
from aiprod.training.pretrain.pixels import CROPS_PER_SPAN, FITTED_CROPS_PER_SPAN, CropSource, FrameReader, Frames
from aiprod.training.pretrain.recipe import apply_user_settings, default_fields
from aiprod_components.values import VideoShape
from benchmarks.measuring import read_options, save
from testbed.footage import real_frames

CLIP = VideoShape(17, 160, 160, 24.0)
POOL = 18
WAYS = {"default": (CROPS_PER_SPAN, FITTED_CROPS_PER_SPAN), "four": (4, 4)}


class _Pieces(FrameReader):
    def __init__(self) -> None:
        self.threads = 1
        self._films = [real_frames(132, width=1280, height=720), real_frames(250, width=1280, height=544, clip="bikes")]
        self._pieces: dict[str, Frames] = {}

    def cut(self, count: int, rng: random.Random, *, begin: float, end: float) -> list[Span]:
        spans = [Span(Path(), rng.randbytes(16).hex(), (), 0, CLIP, has_audio=False) for _ in range(count)]
        for span in spans:
            film = torch.from_numpy(rng.choice(self._films))
            first = rng.randint(int(begin * len(film)), int(end * len(film)) - CLIP.num_frames)
            top, left = (rng.randint(0, side - CLIP.width) for side in film.shape[1:3])
            self._pieces[span.name] = film[first : first + CLIP.num_frames, top : top + CLIP.height, left : left + CLIP.width]
        return spans

    def frames(self, span: Span) -> Frames:
        return self._pieces[span.name]

    def decode_ahead(self, spans: Iterable[Span]) -> None:
        pass


def main() -> None:
    options = read_options(__doc__, steps=512, seeds=2)
    pieces = _Pieces()
    losses: dict[str, list[float]] = {way: [] for way in WAYS}
    for seed, (way, (windows, fitted)) in product(range(options.seeds), WAYS.items()):
        rng = random.Random(seed)
        trained = pieces.cut(2000, rng, begin=0.0, end=0.8)
        unseen = pieces.cut(pixels.HELD_OUT_SPANS, rng, begin=0.8, end=1.0)
        user_settings = {"new_model": "tiny", "data": "", "output": "", "steps": options.steps, "seed": seed, "threads": 1}
        recipe = apply_user_settings(default_fields("tiny", {}), user_settings, chosen=())
        source = CropSource(pieces, trained, unseen, recipe.preset.vae_crop, recipe.parts["vae"].micro_batch, 0.3, windows_a_span=windows)
        with tempfile.TemporaryDirectory() as scratch, patch.object(pixels, "max_cached_spans", return_value=POOL):
            workspace = Workspace("aiprod", Path(scratch), Path(scratch))
            objective = VAEObjective(vae_recipe(recipe, "vae"), workspace, source, varied=replace(source, windows_a_span=fitted))
            losses[way].append(objective.train(workspace.output)["held_out"])
        sys.stdout.write(json.dumps(losses) + "\n")
    save("training_crops", vars(options) | {"held-out loss": losses}, packages=("torch",))


if __name__ == "__main__":
    main()
