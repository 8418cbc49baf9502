"""Oracles as in `oracles.py`, for the objectives that need the labels of the rendered world."""

import math
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import torch
import torch.nn.functional as F

from aiprod.training.miniature.labelled_drafts import LabelledDrafts
from aiprod.training.miniature.objectives.camera import CameraObjective, CameraRecipe
from aiprod.training.miniature.objectives.raft import RAFTObjective, RAFTRecipe
from aiprod.training.miniature.objectives.reward import RewardObjective, RewardRecipe
from aiprod.training.miniature.objectives.text import TextObjective, TextRecipe
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import SLOTS
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.models.configs import RAFT_SMALL, RewardConfig
from testbed.models.tiny_aiprod import BACKBONE, CONFIGS
from tests.support.aiprod.training.known_clips import CLIPS, NOTHING_GIVEN, Always, settings
from tests.support.aiprod.training.oracles import answer_with, teach_backbone


def record_labels(objective, make):
    """Return a list that gets what the function `make` returns while the objective computes a loss."""
    made = []

    def recording(*arguments, **named):
        made.append(make(*arguments, **named))
        return made[-1]

    objective.loss = patch(f"{type(objective).__module__}.{make.__name__}", recording)(objective.loss)
    return made


def camera(folder, error=0.0, *, log_odds=0.0):
    """A ball lies on the four middle latents of each frame's eight."""
    fields = settings(
        "patterns",
        model=BACKBONE,
        start_from=None,
        sigmas={"mean": log_odds, "std": 0.01},
        given=NOTHING_GIVEN,
        cache=str(folder),
        clips=[],
        captions={"english_share": 1, "dropout": 0, "attribute_drop": 0},
        shared={"rank": 1, "modules": "leave"},
        things=4,
    )
    objective = CameraObjective(CameraRecipe(**fields), output=folder)
    scene = Scene((SceneObject("ball", "red", "big", "stays still", "slowly", (0.0, 0.0)),), "navy")
    objective.source = Always(replace(CLIPS, scenes=(scene, scene)))
    return teach_backbone(objective, error)


def text(folder, error=0.0):
    """The reader gives the right value of each slot the probability exp(-error)."""
    model = replace(CONFIGS["text_encoder"], tokenizer="bytes", vocabulary=384)
    fields = settings("text_encoder", model=model, batch=4, pass_size=2, mix={}, english_share=0.5, drop=0.5)
    objective = TextObjective(TextRecipe(**fields), output=folder)
    captions = record_labels(objective, write_caption)
    answer_with(objective, "tokenize", objective.tokenize)

    def logits(text, slot):
        stated = next(caption for caption in captions if caption.text == text).attributes.get(slot)
        right = math.exp(-error)
        wrong = (1 - right) / len(SLOTS[slot])
        return torch.tensor([right if value == stated else wrong for value in (None, *SLOTS[slot])]).log()

    def read(embeds, mask):
        (texts,) = objective.asked[-1]
        return [torch.stack([logits(text, slot) for text in texts]) for slot in SLOTS]

    objective.model.read = read
    return objective


def raft(folder, error=0.0):
    """The first of two updates is off by twice the error."""
    clips = {"mix": {}, "size": 32, "crops": [32], "num_frames": 2, "frame_rates": [16], "batch": 2, "noise": 0}
    recipe = RAFTRecipe(**settings("raft", model=RAFT_SMALL, updates=2, decay=0.8, **clips))
    objective = RAFTObjective(recipe, output=folder)
    rendered = record_labels(objective, render)
    objective.model.states = lambda *_, **__: (2 * error, error)
    objective.model.enlarge = lambda missed: rendered[-1].flow[:, 0] + missed
    return objective


def reward(folder, error=0.0):
    """The drafts show white bars on black. Each fault of a frame is a hundredth of its bar's pixels."""
    cover = torch.zeros(1, 2, 32, 32, dtype=torch.uint8)
    cover[0, 0, 3:6, 9:20] = 255
    cover[0, 1, 14:27, 20:25] = 255
    faults = torch.tensor([[[0.33], [0.65]]]).expand(-1, -1, 3)
    drafts = LabelledDrafts(cover[..., None].expand(-1, -1, -1, -1, 3), cover, faults, torch.ones(1))
    sizes = {"drafts": 1, "validation_prompts": 1, "draft_steps": 1, "batch": 8, "crops": [24], "ridge": 1}
    recipe = RewardRecipe(**settings("reward", model=RewardConfig((4, 4, 4), rows=32, shapes=1), cache="", **sizes))
    with patch("aiprod.training.miniature.labelled_drafts.open_drafts", return_value=drafts):
        objective = RewardObjective(recipe, output=folder)

    def read(windows):
        bars = windows[:, 3]
        fault = bars.sum(dim=(1, 2))[:, None].expand(-1, 3) / 100
        return SimpleNamespace(object_map=F.avg_pool2d(bars, 4) + error, defects=((fault + 0.02) / 0.1).log() + error)

    objective.model.forward = read
    return objective
