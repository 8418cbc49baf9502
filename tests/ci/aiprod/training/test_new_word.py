"""What a LoRA learns of a new word leaves prompts without it as they are."""

import random
from collections.abc import Iterable

import torch

from aiprod.training.finetune.new_word import word_direction
from aiprod.training.finetune.planner import make_recipe
from aiprod.training.miniature.dataset import scenes_from_seeds
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.local import NoProgress
from aiprod_components.stages import make_stage
from aiprod_components.tensors import PromptEmbeds


def ordinary_prompts() -> tuple[str, ...]:
    return make_recipe({"data": "clips", "trigger": "zorb"}, make_family("miniature")).preservation.prompts


def test_the_ordinary_prompts_of_the_miniature_are_those_that_its_world_writes():
    scenes = scenes_from_seeds(range(64), mix=SceneMix(two_objects=0.25, patterns=0.25))
    written = [write_caption(scene, language="en", rng=random.Random(seed)).text for seed, scene in enumerate(scenes)]
    assert list(ordinary_prompts()) == written, "write these lines into aiprod_components/miniature/ordinary_prompts.txt"


def test_a_new_word_is_told_from_prompts_that_lack_it():
    encoder = make_stage("text_encoder", make_family("miniature"), device=torch.device("cpu"))

    def encode(prompts: Iterable[str]) -> list[PromptEmbeds]:
        return [encoder.run(EncodePrompt(prompt, None), NoProgress()) for prompt in prompts]

    told = [
        f"a {size} zorb {motion} on a {ground} background"
        for size, motion, ground in (("big", "spins", "teal"), ("small", "bounces slowly", "black"), ("medium", "grows", "white"))
    ]
    direction = word_direction(encode(told * 4), encode(ordinary_prompts()))
    with_it, without = (
        [float((prompt.embeds @ direction.T).abs().max()) for prompt in encode(prompts)]
        for prompts in (
            ["a small zorb moves left on a pink background", "a zorb orbits"],
            ["a small green ring moves left on a pink background", "a big cross orbits"],
        )
    )
    assert min(with_it) > 3 * max(without)
