"""Compute initial word embeddings for the miniature's text encoder, from the words of synthetic captions.

A word's "meaning" has one number for each attribute value, such as colour = red: the probability that a caption
states that value if it contains the word, minus the probability among all captions.
"""

import random
from collections.abc import Iterable
from typing import NamedTuple

import torch
from jaxtyping import Float, Int
from torch import Tensor

from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES, SECOND_SUFFIX, SLOTS, WORD_SLOTS
from aiprod.training.miniature.world.scenes import Scene
from aiprod_components.models.aiprod_v2.known_words import words_in

# The index of each (attribute, value) pair in a meaning.
VALUE_INDICES = {
    (slot, value): number for number, (slot, value) in enumerate((slot, value) for slot in WORD_SLOTS for value in SLOTS[slot])
}


class Meanings(NamedTuple):
    """Holds the hashes of N words, the most frequent first, and each word's meaning: V numbers from -1 to 1."""

    hashes: Int[Tensor, " N"]
    values: Float[Tensor, "N V"]


def find_meanings(scenes: Iterable[Scene], *, count: int, drop: float, rng: random.Random) -> Meanings:
    """Caption the scenes in every language, and return the meanings of the `count` most frequent words.

    `drop` is the probability that a caption omits an attribute.
    """
    scenes = list(scenes)
    # Each vector counts captions: index 0 counts all of them, and index 1 + k those that state the value k. `totals`
    # covers all captions, and `by_word` those that contain a given word.
    totals = torch.zeros(1 + len(VALUE_INDICES))
    by_word = dict[int, Tensor]()
    for language in LANGUAGES:
        for scene in scenes:
            caption = write_caption(scene, language=language, rng=rng, drop=drop)
            states = torch.zeros_like(totals)
            states[[0, *(1 + VALUE_INDICES[slot.removesuffix(SECOND_SUFFIX), value] for slot, value in caption.attributes.items())]] = 1.0
            totals += states
            for word in {word.hash for word in words_in(caption.text)}:
                by_word[word] = by_word[word] + states if word in by_word else states
    counts = torch.stack(list(by_word.values()))
    chosen = counts[:, 0].argsort(descending=True)[:count]
    return Meanings(torch.tensor(list(by_word))[chosen], counts[chosen, 1:] / counts[chosen, :1] - totals[1:] / totals[0])
