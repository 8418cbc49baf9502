"""Train the miniature's reward model, a network that scores drafts (stage 1 videos).

The labels come from the judge (`miniature/judge/`), a program that measures a clip's objects by fixed rules.
Training has two phases:

1. The training steps teach the convolutions to predict the defects of single frames, such as a wrong outline.
   Every frame has such labels, so there are many.
2. After the last step, the "verdict" is fitted: the layer that scores a whole draft. Each draft gives only one label
   for that layer, so it is a small logistic regression.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Literal

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from pydantic import PositiveFloat, PositiveInt
from torch import Tensor

from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.objectives.base import BaseRecipe, Objective
from aiprod_components.models.configs import RewardConfig
from aiprod_components.models.reward import CELL, STATISTICS, RewardHead, summarize

if TYPE_CHECKING:
    from aiprod.training.miniature.labelled_drafts import LabelledDrafts

# Each scene is generated from a seed. The training and validation scenes take consecutive seeds from these values on.
# The denoiser's training clips use lower seeds, and the evaluation in `quality/` uses higher seeds.
FIRST_SEED, FIRST_VALIDATION_SEED = 1_000_000, 2_000_000
DRAFTS_PER_PROMPT = 4  # drafts per validation prompt
# The judge scores each defect of a frame from 0 to 1. The network predicts log((score + MIN_DEFECT) / USUAL_DEFECT).
# MIN_DEFECT keeps the logarithm finite for a score of 0. USUAL_DEFECT brings the usual targets close to 0.
MIN_DEFECT, USUAL_DEFECT = 0.02, 0.1
COVER_WEIGHT = 30.0  # loss weight of predicting which pixels the object covers


class RewardRecipe(BaseRecipe):
    """Configures the training of the reward model."""

    component: Literal["reward"]
    model: RewardConfig
    cache: str  # folder of the cached drafts
    drafts: PositiveInt  # number of training drafts
    validation_prompts: PositiveInt
    draft_steps: PositiveInt  # sampler steps per draft
    batch: PositiveInt  # frames per step
    # The side lengths of square crops, in pixels; each must be a multiple of 8.
    # Training uses crops around the object, because most of a frame is background.
    crops: tuple[PositiveInt, ...]
    ridge: PositiveFloat  # L2 penalty on the weights of the verdict


class RewardObjective(Objective[RewardRecipe, RewardHead]):
    """Trains the reward model's convolutions on single frames, and fits its verdict at the end."""

    def __init__(self, recipe: RewardRecipe, *, output: Path) -> None:
        from aiprod.training.miniature.labelled_drafts import (  # the judge needs the extra `train`; other recipes do not
            DraftSet,
            open_drafts,
        )

        super().__init__(recipe, workspace_in(output))
        self.model = RewardHead(recipe.model)
        # Open two sets of drafts. Training has one draft for each prompt, and validation has several.
        self.drafts, self.validation = (
            open_drafts(Path(recipe.cache), DraftSet(seed, per_prompt, recipe.draft_steps), count=per_prompt * prompts, weights=output)
            for seed, per_prompt, prompts in (
                (FIRST_SEED, 1, recipe.drafts),
                (FIRST_VALIDATION_SEED, DRAFTS_PER_PROMPT, recipe.validation_prompts),
            )
        )
        self._boxes = _boxes_of(self.drafts.cover.flatten(0, 1))

    def loss(self, step: int) -> dict[str, Tensor]:
        x, cover, faults = self._batch(step)
        predicted = self.model(x)
        errors = F.smooth_l1_loss(predicted.defects.float(), ((faults + MIN_DEFECT) / USUAL_DEFECT).log(), reduction="none", beta=0.3)
        outline_loss = errors[:, 0].mean()
        others_loss = errors[:, 1:].mean()
        cover_loss = F.mse_loss(predicted.object_map.float(), cover)
        return {
            "loss": outline_loss + 2 * others_loss + COVER_WEIGHT * cover_loss,
            "outline": outline_loss,
            "others": others_loss,
            "cover": cover_loss,
        }

    def _batch(self, step: int) -> tuple[Tensor, Tensor, Tensor]:
        """Return crops that hold a whole object, and their labels. Crops are mirrored and recoloured, which changes no label."""
        rng = self.rng(step)
        frames, cover, faults = (part.flatten(0, 1) for part in (self.drafts.frames, self.drafts.cover, self.drafts.faults))
        sides = self._boxes.diff(dim=2).amax(dim=(1, 2))
        size = rng.choice([crop for crop in self.recipe.crops if crop >= sides.min()] or [frames.shape[1]])
        rows = rng.choices((sides <= size).nonzero()[:, 0].tolist(), k=self.recipe.batch)
        whole = torch.cat([self.model.prepare(frames[rows]), cover[rows, None].to(self.device) / 255], dim=1)
        windows = list[Tensor]()
        for planes, box in zip(whole, self._boxes[rows].tolist(), strict=True):
            y, x = (rng.randint(max(end - size, 0), min(begin, frames.shape[1] - size)) for begin, end in box)
            window = planes[[*rng.sample(range(3), 3), 3, 4], y : y + size, x : x + size].flip(rng.choice([(), (1,), (2,), (1, 2)]))
            windows.append(window.mT if rng.random() < 0.5 else window)
        batch = torch.stack(windows)
        return batch[:, :4], F.avg_pool2d(batch[:, 4], CELL), faults[rows].to(self.device)

    def held_out(self) -> dict[str, Tensor]:
        """Return the fraction of attributes that is right in any validation draft of a prompt, in the chosen one, and in the best."""
        weight, _ = fit_verdict(_statistics(self.model, self.drafts), self.drafts.right, ridge=self.recipe.ridge)
        scores = (_statistics(self.model, self.validation) @ weight).view(-1, DRAFTS_PER_PROMPT)
        right = self.validation.right.view(-1, DRAFTS_PER_PROMPT)
        return {"any": right.mean(), "chosen": right.gather(1, scores.argmax(dim=1, keepdim=True)).mean(), "best": right.amax(dim=1).mean()}

    def finish(self) -> None:
        weight, bias = fit_verdict(_statistics(self.model, self.drafts), self.drafts.right, ridge=self.recipe.ridge)
        self.model.verdict.load_state_dict({"weight": weight[None], "bias": bias[None]})
        super().finish()


def _boxes_of(cover: UInt8[Tensor, "N H W"]) -> Tensor:
    """Return (top, bottom) and (left, right) of what is covered in each frame; the whole of an empty one."""
    profiles = [(cover.amax(dim=dim) > 64).int() for dim in (2, 1)]
    return torch.stack([torch.stack([each.argmax(dim=1), each.shape[1] - each.flip(1).argmax(dim=1)], dim=1) for each in profiles], dim=1)


def _statistics(model: RewardHead, drafts: "LabelledDrafts") -> Float[Tensor, "N S"]:
    return torch.stack([summarize(model.read(frames)) for frames in drafts.frames]).double().cpu()


def fit_verdict(statistics: Float[Tensor, "N S"], right: Float[Tensor, " N"], *, ridge: float) -> tuple[Tensor, Tensor]:
    """Return weight and bias of a logistic regression, by Newton's method."""
    mean = statistics.mean(dim=0)
    deviation = statistics.std(dim=0, correction=0).clamp(min=1e-3)
    x = F.pad((statistics - mean) / deviation, (0, 1), value=1.0)
    fitted = x.new_zeros(STATISTICS + 1)
    penalty = ridge * len(x) * torch.eye(STATISTICS + 1, dtype=x.dtype)
    for _ in range(20):
        p = (x @ fitted).sigmoid()
        fitted -= torch.linalg.solve(x.T * (p * (1 - p)) @ x + penalty, x.T @ (p - right) + penalty @ fitted)
    weight = fitted[:-1] / deviation
    return weight, fitted[-1] - weight @ mean
