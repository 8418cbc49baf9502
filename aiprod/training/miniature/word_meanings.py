"""Compute initial word embeddings for the miniature's text encoder, from the words of synthetic captions.

A word's meaning is how much more often a caption states each attribute value (such as colour = red) when it contains that word.
"""

import random
from collections.abc import Iterable
from typing import NamedTuple

import torch
from jaxtyping import Float, Int
from torch import Tensor

from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES, SECOND, SLOTS, WORD_SLOTS
from aiprod.training.miniature.world.scenes import Scene
from aiprod_components.models.aiprod_v2.known_words import words_in

VALUES = {(slot, value): number for number, (slot, value) in enumerate((slot, value) for slot in WORD_SLOTS for value in SLOTS[slot])}


class Meanings(NamedTuple):
    """Holds the words' hashes, the most frequent first, and each word's association with every attribute value (-1 to 1)."""

    hashes: Int[Tensor, " N"]
    values: Float[Tensor, "N V"]


def find_meanings(scenes: Iterable[Scene], *, count: int, drop: float, rng: random.Random) -> Meanings:
    """Describe the scenes in every language, and return the `count` most frequent words."""
    scenes = list(scenes)
    # Numbers of captions: first of all, then of those that state each value. `said` counts only captions with a word.
    every, said = torch.zeros(1 + len(VALUES)), dict[int, Tensor]()
    for language in LANGUAGES:
        for scene in scenes:
            caption = write_caption(scene, language=language, rng=rng, drop=drop)
            states = torch.zeros_like(every)
            states[[0, *(1 + VALUES[slot.removesuffix(SECOND), value] for slot, value in caption.attributes.items())]] = 1.0
            every += states
            for word in {word.hash for word in words_in(caption.text)}:
                said[word] = said[word] + states if word in said else states
    counts = torch.stack(list(said.values()))
    chosen = counts[:, 0].argsort(descending=True)[:count]
    return Meanings(torch.tensor(list(said))[chosen], counts[chosen, 1:] / counts[chosen, :1] - every[1:] / every[0])
