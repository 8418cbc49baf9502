"""An objective that is trained in milliseconds."""

import math
from copy import deepcopy
from pathlib import Path

import torch
from torch import nn

from aiprod.training.engine.loop import BatchLoss, Loop, Schedule
from aiprod.training.engine.ranks import is_rank_zero, shard
from aiprod.training.objectives.base import BaseRecipe, Objective, RecipeSchedule, Workspace
from aiprod_components.errors import InvalidMediaError


class Line(Objective):
    """Learns y = 3x - 1 from points that depend only on the batch's number. `faults` change the loss of some batches."""

    def __init__(self, steps=2, *, faults=None, accumulation=1, offloaded=False, learning_rate=2e-2, **schedule):
        wanted = RecipeSchedule(steps=steps, learning_rate=learning_rate, **schedule)
        recipe = BaseRecipe(component="line", schedule=wanted, threads=1, accumulation=accumulation, offloaded=offloaded)
        super().__init__(recipe.model_copy(update={"precision": "float32"}), Workspace("line", Path(), Path()))
        self.model = nn.Sequential(nn.Linear(1, 16), nn.SiLU(), nn.Linear(16, 16), nn.SiLU(), nn.Linear(16, 1))
        self.faults = faults or {}

    def loss(self, step):
        x = torch.rand(32, 1, generator=torch.Generator().manual_seed(step))
        loss = (self.model(x).float() - (3 * x - 1)).square().mean()
        return {"loss": self.faults[step](loss) if step in self.faults else loss}

    def name_clips(self, step):
        return (f"clip-{step}.mp4", "in-all.mp4")

    def finish(self):
        self.finished = deepcopy(self.model)

    def weights(self):
        return torch.cat([parameter.flatten() for parameter in self.finished.parameters()])


def unreadable(loss):
    raise InvalidMediaError("torn.mp4 is damaged", field="torn.mp4", hint="send it again")


def not_finite(loss):
    return loss * math.nan


def train_line(folder, *, steps, **settings):
    """Train a `Line`, and keep its weights in the folder."""
    line = Line(steps, **settings)
    line.train(folder)
    if is_rank_zero():
        torch.save(line.weights(), folder / "weights.pt")


def train_sharded(folder, *, steps):
    """Train a `Line` whose weights are sharded among the ranks, with a checkpoint after each step."""
    line = Line()
    shard(line.model, [])
    folder.mkdir(exist_ok=True)
    schedule = Schedule(steps=steps, learning_rate=1e-2, checkpoint_every_seconds=1e-9)
    optimizer = torch.optim.AdamW(line.model.parameters())
    loop = Loop(
        line.model, lambda step: BatchLoss(line.loss(step)["loss"], {}), optimizer, schedule, folder, torch.device("cpu"), torch.float32
    )
    loop.run(watch=lambda step, figures: None)
