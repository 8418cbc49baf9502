"""Train the camera's LoRAs: one of each stage for patterned grounds, on which a camera can be seen, and a small one for each move.

What the moves have in common is most of what there is to learn, so they learn it together, from the clips of all of them.
"""

import random
import re
from pathlib import Path
from typing import Literal

import torch
from jaxtyping import Float
from pydantic import PositiveFloat, PositiveInt
from torch import Tensor, nn
from torch.nn.functional import max_pool2d

from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.families.cameras import usual_phrases
from aiprod_components.lab.objectives.clips import GRID, Batch
from aiprod_components.lab.objectives.flow import FlowObjective, FlowRecipe
from aiprod_components.lab.world.render import render
from aiprod_components.lab.world.scenes import CAMERAS, PATTERNS
from aiprod_components.miniature.vocabulary import phrases_for
from aiprod_components.models.backbone import HybridBackbone
from aiprod_components.models.lora import Lora, LowRank, extract_lora, inject, lora_targets, save_lora
from aiprod_components.training.config import Strict

PLACED = 0.88  # noise level below which it is clear where a thing is. Above it, a weight would make things appear everywhere


class Factors(Strict):
    rank: PositiveInt
    modules: str  # regular expression for the modules that get low-rank factors


class CameraRecipe(FlowRecipe):
    component: Literal["patterns", "patterns_refiner"]  # pyright: ignore[reportIncompatibleVariableOverride]
    shared: Factors
    moves: Factors | None = None  # stage 2 sees the move in its draft
    things: PositiveFloat = 1  # weight of the tokens that show a thing; a pattern has many more


class MoveFactors(nn.Module):
    """Low-rank factors of a linear layer for each move. `chosen` has the move of each clip in the batch."""

    def __init__(self, layer: nn.Linear, *, rank: int) -> None:
        super().__init__()
        self.down = nn.Parameter(torch.randn(len(CAMERAS), rank, layer.in_features) * layer.in_features**-0.5)
        self.up = nn.Parameter(torch.zeros(len(CAMERAS), layer.out_features, rank))
        self.chosen = list[int]()

    def forward(self, x: Float[Tensor, "B N I"]) -> Float[Tensor, "B N O"]:
        return x @ self.down[self.chosen].mT @ self.up[self.chosen].mT


class CameraObjective(FlowObjective):
    def __init__(self, recipe: CameraRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self._things = recipe.things
        inject(self.model, rank=recipe.shared.rank, modules=recipe.shared.modules)
        for name, layer in lora_targets(self.model).items():
            if recipe.moves is not None and isinstance(layer, nn.Linear) and re.search(recipe.moves.modules, name):
                layer.add_module("moves", MoveFactors(layer, rank=recipe.moves.rank))
                layer.register_forward_hook(lambda layer, inputs, output: output + layer.get_submodule("moves")(*inputs))

    def velocity_error(
        self, model: nn.Module, batch: Batch, *, noise: Tensor, levels: Tensor, appended: GuideTokens | None, rng: random.Random
    ) -> Float[Tensor, ""]:
        for factors in _move_factors(model).values():
            factors.chosen = [list(CAMERAS).index(scene.camera) for scene in batch.scenes]
        return super().velocity_error(model, batch, noise=noise, levels=levels, appended=appended, rng=rng)

    def weigh_tokens(self, batch: Batch, levels: Tensor) -> Float[Tensor, "B 1 T H W"]:
        frames, height, width = levels.shape[2:]
        rate = batch.kind.video.frame_rate / GRID.time
        masks = render(batch.scenes, num_frames=frames, height=4 * height, width=4 * width, frame_rate=rate).masks
        has_thing = max_pool2d(masks.any(dim=2).float(), 4)[:, None] > 0
        return super().weigh_tokens(batch, levels) * torch.where(has_thing & (levels < PLACED), self._things, 1.0)

    def finish(self, model: HybridBackbone) -> None:
        self._save(extract_lora(model, name=self.recipe.component))
        if layers := _move_factors(model):
            for index, camera in enumerate(CAMERAS):
                move = camera.replace(" ", "_")
                factors = {name: LowRank(each.down[index], each.up[index], 1.0) for name, each in layers.items()}
                self._save(Lora(f"camera_{move}", factors), camera=move, phrases=_phrases_of(camera), needs="patterns+patterns_refiner")

    def _save(self, lora: Lora, **header: str) -> None:
        metadata = {"family": "miniature", "component": str(self.recipe.start_from), **header}
        save_lora(lora, self.output / "loras" / f"{lora.name}.safetensors", metadata=metadata)


def _phrases_of(camera: str) -> str:
    """Return what asks for a camera's LoRA, a phrase on each line. The model stands still by itself, and needs one only for patterns."""
    if camera == "static":
        return "\n".join(sorted({phrase for pattern in PATTERNS[1:] for phrase in phrases_for("pattern", pattern)}))
    return "\n".join(sorted({*phrases_for("camera", camera), *usual_phrases(camera.replace(" ", "_"))}))


def _move_factors(model: nn.Module) -> dict[str, MoveFactors]:
    return {name.removesuffix(".moves"): module for name, module in model.named_modules() if isinstance(module, MoveFactors)}
