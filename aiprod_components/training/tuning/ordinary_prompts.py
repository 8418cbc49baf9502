"""Prompts of what a model knows, whose videos a LoRA for something new leaves as they are"""

import random

from aiprod_components.lab.dataset import scenes_of
from aiprod_components.lab.world.captions import write_caption
from aiprod_components.lab.world.scenes import SceneMix

OF_THE_WORLD = 64  # the miniature's prompts
ORDINARY = (
    "a woman walks along a beach at sunset",
    "a man in a suit reads a newspaper at a café table",
    "close-up of an old man's face, he smiles",
    "two children run across a meadow",
    "a crowd crosses a street in the rain, neon signs behind it",
    "a chef cuts vegetables in a bright kitchen",
    "a dog jumps into a lake",
    "a cat sleeps on a windowsill while snow falls outside",
    "a flock of birds rises from a field at dawn",
    "a horse gallops through shallow water, slow motion",
    "a red car drives along a mountain road, seen from above",
    "a train leaves a station at night",
    "a sailing boat on a rough sea under dark clouds",
    "waves break on black rocks",
    "a forest in fog, the camera moves slowly forward",
    "a desert with dunes at noon, wind blows sand",
    "a city skyline at night, time lapse",
    "an empty living room with a fireplace",
    "coffee is poured into a white cup, macro shot",
    "a candle burns on a wooden table in a dark room",
    "a robot walks through a factory hall",
    "an astronaut floats above the earth",
    "a cartoon fox dances under the moon, flat colours",
    "an oil painting of a village, the clouds move",
)


def ordinary_prompts(family: str) -> tuple[str, ...]:
    """Return prompts that a family follows without any LoRA."""
    if family != "miniature":
        return ORDINARY
    scenes = scenes_of(range(OF_THE_WORLD), mix=SceneMix(two_objects=0.25, patterns=0.25))
    return tuple(write_caption(scene, language="en", rng=random.Random(seed)).text for seed, scene in enumerate(scenes))
