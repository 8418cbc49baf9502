"""Train the LoRAs that move the camera in the miniature, which is the demo model.

A camera move is visible only over a patterned background, and drawing such backgrounds is most of what the LoRAs must
learn. So all moves share one LoRA that learns the backgrounds. Stage 1 and stage 2 each have such a shared LoRA, and stage 1
also has a small LoRA per move. A stage's LoRAs are trained together, on the clips of all moves.
"""

import random
from pathlib import Path
from typing import Literal, cast

import torch
from jaxtyping import Float
from pydantic import PositiveFloat
from torch import Tensor
from torch.nn.functional import max_pool2d

from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.loss_weights import LossEmphasis
from aiprod.training.miniature.objectives.backbones import RenderedFlowRecipe, load_prompt_encoder
from aiprod.training.miniature.objectives.clips import GRID, Batch
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import CAMERAS, PATTERNS
from aiprod.training.objectives.backbones import LoraSettings
from aiprod.training.objectives.flow import UNIFORM_WEIGHTING, FlowObjective
from aiprod.training.objectives.prompts import CaptionNoise
from aiprod.training.objectives.sources import Clips
from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.families.cameras import usual_phrases
from aiprod_components.miniature.vocabulary import phrases_for

# Tokens that show an object get extra loss weight only below this noise level, where the object's position is already
# evident. With extra weight at higher noise, the model would draw objects everywhere.
MAX_WEIGHTED_NOISE = 0.88


class CameraRecipe(RenderedFlowRecipe):
    """Configures the camera LoRAs of one stage. `component` names the shared LoRA: `patterns` in stage 1, `patterns_refiner` in stage 2."""

    component: Literal["patterns", "patterns_refiner"]  # pyright: ignore[reportIncompatibleVariableOverride]
    shared: LoraSettings  # rank and layers of the LoRA that all moves share
    moves: LoraSettings | None = None  # rank and layers of each move's LoRA; stage 2 needs none, since its draft shows the move
    things: PositiveFloat = 1  # loss weight of the tokens that show an object; they are far fewer than the background's tokens


class CameraObjective(FlowObjective):
    """Trains the shared LoRA and the moves' LoRAs together. Each clip of a batch uses the LoRA of its own move."""

    def __init__(self, recipe: CameraRecipe, *, output: Path) -> None:
        super().__init__(recipe, workspace_in(output), recipe.source(output), load_prompt_encoder(output, recipe.device))
        self._object_weight = recipe.things
        self.lora = Adapters(self.model, **recipe.shared.model_dump())
        # `stack_shape` gives each layer one LoRA per camera move. `velocity_error` chooses the LoRA for each clip.
        self.moves = None if recipe.moves is None else Adapters(self.model, **recipe.moves.model_dump(), stack_shape=(len(CAMERAS),))
        self.model.add_module("lora", self.lora)
        self.model.add_module("moves", self.moves)

    def velocity_error(
        self,
        batch: Clips,
        *,
        noise: Tensor,
        levels: Tensor,
        appended: GuideTokens | None,
        rng: random.Random,
        stress: LossEmphasis = UNIFORM_WEIGHTING,
        caption_noise: CaptionNoise | None = None,
    ) -> Tensor:
        if self.moves is not None:
            self.moves.sample_loras = [list(CAMERAS).index(scene.camera) for scene in cast(Batch, batch).scenes]
        return super().velocity_error(
            batch, noise=noise, levels=levels, appended=appended, rng=rng, stress=stress, caption_noise=caption_noise
        )

    def weigh_tokens(self, batch: Clips, levels: Tensor) -> Float[Tensor, "B 1 T H W"]:
        frames, height, width = levels.shape[2:]
        rate = batch.video.frame_rate / GRID.time
        masks = render(cast(Batch, batch).scenes, num_frames=frames, height=4 * height, width=4 * width, frame_rate=rate).masks
        has_object = max_pool2d(masks.any(dim=2).float(), 4)[:, None] > 0
        return super().weigh_tokens(batch, levels) * torch.where(has_object & (levels < MAX_WEIGHTED_NOISE), self._object_weight, 1.0)

    def finish(self) -> None:
        component = str(self.recipe.start_from)
        self.write_lora(self.lora.as_lora(self.recipe.component), component=component)
        if self.moves is not None:
            for index, camera in enumerate(CAMERAS):
                move = camera.replace(" ", "_")
                lora = self.moves.as_lora(f"camera_{move}", index)
                self.write_lora(lora, component=component, camera=move, phrases=_phrases_of(camera), needs="patterns+patterns_refiner")


def _phrases_of(camera: str) -> str:
    """Return the phrases that trigger a camera's LoRA, one per line.

    The model stands still by itself, and needs one only for patterns.
    """
    if camera == "static":
        return "\n".join(sorted({phrase for pattern in PATTERNS[1:] for phrase in phrases_for("pattern", pattern)}))
    return "\n".join(sorted({*phrases_for("camera", camera), *usual_phrases(camera.replace(" ", "_"))}))
