"""Train narrow backbones of two depths on real film for equal steps, and compare their losses on other films; writes results/depth.json.

python -m benchmarks.training.depth --films FOLDER [--steps 1000 --seeds 2]

`real_film.py` says where the films are. Objective, loop and optimizer are those of the specified size, at width 64 on a linear code
of 16 channels. Every step has new windows, so that little can be memorized.
"""

import random
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch
from torch import Tensor

from aiprod.training.objectives.base import RecipeSchedule, Workspace
from aiprod.training.objectives.flow import ConditioningProbabilities, FlowObjective, FlowRecipe
from aiprod.training.objectives.least_squares import principal_components
from aiprod.training.objectives.prompts import CaptionNoise, context_of
from aiprod.training.pretrain.design import RECOMMENDED
from aiprod.training.pretrain.part_objectives import CAPTION_DROPOUT
from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.pixels import Frames
from aiprod.training.pretrain.sizes import SPECIFIED
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, Context
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.values import VideoShape
from benchmarks.measuring import read_options, save
from benchmarks.training.real_film import FITTED, HELD_OUT, read_stretched

VIDEO = VideoShape(9, 64, 64, 24.0)
ROWS = 8
HELD_OUT_WINDOWS = 256
CAPTION_TOKENS = 16
DEEP = replace(SPECIFIED.backbone, latent_channels=16, width=64, heads=2)
SHALLOW = replace(DEEP, attention_blocks=4, convolution_blocks=1)
CASES: Mapping[str, BackboneConfig] = {
    "5 blocks, as specified": SHALLOW,
    "5 blocks": RECOMMENDED.backbone(SHALLOW),
    "48 blocks": RECOMMENDED.backbone(DEEP),
}


@dataclass(frozen=True)
class Windows:
    """A batch. The caption of a window is the name of its film, and empty for an unseen film."""

    latents: Tensor
    films: Sequence[str]
    video: VideoShape = VIDEO

    def captions(self, rng: random.Random) -> list[str]:
        return ["" if film in HELD_OUT or rng.random() < CAPTION_DROPOUT else film for film in self.films]


class WindowSource:
    def __init__(self, folder: Path, *, channels: int = DEEP.latent_channels) -> None:
        self.films = {name: read_stretched(folder / name, width=256, height=176) for name in (*FITTED, *HELD_OUT)}
        self.code = LinearCode(channels, time=4, space=16)
        torch.manual_seed(0)
        blocks = self.code.blocks_of(self.cut(FITTED * 40, random.Random(0))).flatten(end_dim=-2)
        self.code.centre, directions, deviations = principal_components([blocks], count=channels)
        self.code.basis = directions / (deviations * deviations.mean()).sqrt()

    def cut(self, films: Sequence[str], rng: random.Random) -> Tensor:
        return 2 * to_unit(torch.stack([_window(self.films[film], rng) for film in films])) - 1

    def draw(self, number: int, rng: random.Random) -> Windows:
        films = rng.choices(FITTED, k=ROWS)
        return Windows(self.code.encode(self.cut(films, rng)), films)

    def held_out(self) -> list[Windows]:
        films = HELD_OUT * (HELD_OUT_WINDOWS // len(HELD_OUT))
        return [Windows(self.code.encode(self.cut(films, random.Random(0))), films)]


def _window(film: Frames, rng: random.Random) -> Frames:
    for axis, length in enumerate((VIDEO.num_frames, VIDEO.height, VIDEO.width)):
        film = film.narrow(axis, rng.randint(0, film.shape[axis] - length), length)
    return film.flip(2) if rng.random() < 0.5 else film


class RandomPrompts:
    """A stand-in for the text encoder, with fixed random embeds for each caption."""

    trainable_layers = None

    def __init__(self) -> None:
        generator = torch.Generator().manual_seed(0)
        self._embeds = {caption: torch.randn(CAPTION_TOKENS, DEEP.text_width, generator=generator) for caption in ("", *FITTED)}

    def encode(self, texts: list[str], *, video: VideoShape, noise: CaptionNoise | None = None) -> Context:
        embeds = torch.stack([self._embeds[text] for text in texts])
        return context_of(embeds, torch.ones(embeds.shape[:2], dtype=torch.bool), video=video)


def recipe_of(model: BackboneConfig, *, steps: int, seed: int) -> FlowRecipe:
    rate = PARTS["simple"].learning_rate * SPECIFIED.backbone.width / model.width
    return FlowRecipe(
        component="denoiser",
        model=model,
        start_from=None,
        sigmas=SPECIFIED.sigmas,
        given=ConditioningProbabilities(first=0, beginning=0, stills=0),
        schedule=RecipeSchedule(steps=steps, learning_rate=rate, warmup=0.03),
        optimizer=SPECIFIED.optimizer,
        precision="float32",
        threads=1,
        seed=seed,
    )


def train(recipe: FlowRecipe, source: Any) -> dict[str, float]:
    prompts: Any = RandomPrompts()
    with TemporaryDirectory() as place:
        folder = Path(place)
        losses = FlowObjective(recipe, Workspace("aiprod", folder, folder), source, prompts).train(folder)
    return {name: round(loss, 3) for name, loss in losses.items()}


def main() -> None:
    options = read_options(__doc__, films="", steps=1000, seeds=2)
    source = WindowSource(Path(options.films))
    losses: dict[str, list[dict[str, float]]] = {}
    for name, model in CASES.items():
        losses[name] = [train(recipe_of(model, steps=options.steps, seed=seed), source) for seed in range(options.seeds)]
        sys.stdout.write(f"{name}: {losses[name]}\n")
    save("depth", {"steps": options.steps, "losses": losses}, packages=("torch",))


if __name__ == "__main__":
    main()
