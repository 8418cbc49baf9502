"""Compute initial word embeddings for the miniature's text encoder, from the words of synthetic captions.

A word's "meaning" is a vector with one number for each attribute value, such as colour = red. The number is
P(a caption states the value | the caption contains the word) - P(a caption states the value).
So the word "rouge" gets a high number for colour = red, and "the" gets numbers near 0.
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

# The index of each (attribute, value) pair in a meaning. The grammar calls an attribute a "slot".
VALUE_INDICES = {
    (slot, value): number for number, (slot, value) in enumerate((slot, value) for slot in WORD_SLOTS for value in SLOTS[slot])
}


class Meanings(NamedTuple):
    """Holds N words, the most frequent first. A word is identified by the hash of its text.

    `values` has each word's meaning: V numbers from -1 to 1.
    """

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
            counted = torch.zeros_like(totals)  # what this caption adds to the counts
            # An attribute of the scene's second object (`SECOND_SUFFIX`) counts like that of the first.
            stated_indices = (1 + VALUE_INDICES[slot.removesuffix(SECOND_SUFFIX), value] for slot, value in caption.attributes.items())
            counted[[0, *stated_indices]] = 1.0
            totals += counted
            for word in {word.hash for word in words_in(caption.text)}:
                by_word[word] = by_word[word] + counted if word in by_word else counted
    counts = torch.stack(list(by_word.values()))
    chosen = counts[:, 0].argsort(descending=True)[:count]
    hashes = torch.tensor(list(by_word))[chosen]
    probability_given_word = counts[chosen, 1:] / counts[chosen, :1]
    probability_overall = totals[1:] / totals[0]
    return Meanings(hashes, probability_given_word - probability_overall)
