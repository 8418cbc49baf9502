"""Compare the default design of a new model with that of format 6 on real film, for given CPU seconds; writes results/learning.json.

python -m benchmarks.training.learning --films FOLDER [--seconds 240]

`real_film.py` says where the films are. Only the denoiser trains, on windows of six films. Its losses are those on two other films.
The default design gets a quarter of the seconds, and then all of them.
"""

import random
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch

from aiprod.training.objectives.backbones import seeded_generator
from aiprod.training.objectives.base import RecipeSchedule, Workspace
from aiprod.training.objectives.flow import ConditioningProbabilities, FlowObjective, FlowRecipe
from aiprod.training.pretrain.design import VIDEO_FIELDS
from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.recipe import FORMAT_6_FIELDS, ModelRecipe, apply_user_settings, default_fields
from aiprod.training.pretrain.sizes import TINY
from benchmarks.measuring import read_options, save
from benchmarks.training.depth import RandomPrompts, Windows, WindowSource
from benchmarks.training.real_film import FITTED

LEVELS = (0.3, 0.6, 0.85)
WINDOWS = 6000  # that are encoded beforehand, as a run's spans are
TIMED_STEPS = 8
PHASE = "complex"  # the longest phase, whose batch and learning rate are used
FORMAT_6: Mapping[str, Any] = {
    **FORMAT_6_FIELDS["tiny"],
    "patch": 2,
    "design": dict.fromkeys((*VIDEO_FIELDS, "open_gates"), False),
    "rate_hold": 0,
    PHASE: {"batch": PARTS[PHASE].batch, "learning_rate": PARTS[PHASE].learning_rate * TINY.rate_factor},
}
NARROW = {"width": 64, "heads": 2, "attention_blocks": 30, "convolution_blocks": 18}
# The dimensions of format 6's design and of the default one, where they are not those of `tiny`.
SIZES: Mapping[str, tuple[Mapping[str, int], Mapping[str, int]]] = {
    "tiny": ({}, {}),
    "twice the width": ({"width": 384, "heads": 8}, {"width": 256, "heads": 4}),
    "48 narrow blocks": (NARROW, NARROW),
}


@dataclass(frozen=True)
class EncodedWindows:
    windows: Windows
    rows: int

    def draw(self, number: int, rng: random.Random) -> Windows:
        chosen = rng.sample(range(len(self.windows.films)), self.rows)
        return Windows(self.windows.latents[chosen], [self.windows.films[row] for row in chosen])

    def held_out(self) -> list[Windows]:
        return []


class Trainer:
    def __init__(self, films: Path) -> None:
        source = WindowSource(films, channels=TINY.vae.latent_channels)
        rng = random.Random(0)
        names = rng.choices(FITTED, k=WINDOWS)
        self._code = source.code
        self._windows = Windows(torch.cat([source.code.encode(source.cut([name], rng)) for name in names]), names)
        self._unseen: Any = source.held_out()[0]

    def train_for(self, recipe: ModelRecipe, *, seconds: float) -> dict[str, float]:
        """Train for about these CPU seconds, and return the losses on the unseen films."""
        steps = round(seconds * TIMED_STEPS / self._train(recipe, steps=TIMED_STEPS)[1])
        objective, spent = self._train(recipe, steps=steps)
        noise = torch.randn(self._unseen.latents.shape, generator=seeded_generator(0))
        figures: dict[str, float] = {"steps": steps, "seconds": round(spent)}
        with torch.no_grad():
            for level in LEVELS:
                levels = torch.full_like(noise[:, :1], level)
                loss = objective.velocity_error(self._unseen, noise=noise, levels=levels, appended=None, rng=random.Random(0))
                figures[f"loss at {level}"] = round(loss.item(), 3)
        return figures

    def _train(self, recipe: ModelRecipe, *, steps: int) -> tuple[FlowObjective, float]:
        """Return the objective with its last weights, and the CPU seconds of its steps."""
        settings = recipe.parts[PHASE]
        flow = FlowRecipe(
            component="denoiser",
            model=recipe.preset.backbone,
            start_from=None,
            sigmas=recipe.noise_levels,
            given=ConditioningProbabilities(first=0, beginning=0, stills=0),
            schedule=RecipeSchedule(steps=steps, learning_rate=settings.learning_rate, warmup=0.03, hold=recipe.rate_hold),
            precision="float32",
            threads=1,
        )
        source: Any = EncodedWindows(self._windows, settings.batch)
        prompts: Any = RandomPrompts()
        moments: list[float] = []
        with TemporaryDirectory() as place:
            folder = Path(place)
            objective = FlowObjective(flow, Workspace("aiprod", folder, folder), source, prompts)
            if objective.model.image is not None:
                objective.model.image.set_code(self._code)
            objective.train(folder, watch=lambda step: moments.append(time.process_time()))
        return objective, steps * (moments[-2] - moments[1]) / (len(moments) - 3)  # the first and the last step do more


def recipe_with(*changes: Mapping[str, Any]) -> ModelRecipe:
    fields = default_fields("tiny", {}) | {"new_model": "tiny", "data": "", "output": ""}
    for settings in changes:
        fields = apply_user_settings(fields, settings, chosen=()).model_dump()
    return ModelRecipe.model_validate(fields)


def main() -> None:
    options = read_options(__doc__, films="", seconds=240)
    trainer = Trainer(Path(options.films))
    figures: dict[str, dict[str, dict[str, float]]] = {}
    for name, (earlier, default) in SIZES.items():
        figures[name] = {
            "format 6": trainer.train_for(recipe_with(FORMAT_6, {"dimensions": earlier}), seconds=options.seconds),
            "default, a quarter": trainer.train_for(recipe_with({"dimensions": default}), seconds=options.seconds / 4),
            "default": trainer.train_for(recipe_with({"dimensions": default}), seconds=options.seconds),
        }
        sys.stdout.write(f"{name}: {figures[name]}\n")
    save("learning", {"seconds": options.seconds, "sizes": figures}, packages=("torch",))


if __name__ == "__main__":
    main()
