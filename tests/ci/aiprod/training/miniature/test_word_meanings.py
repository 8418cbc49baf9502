"""What words mean, found in the captions that have them."""

import random

from aiprod.training.miniature.dataset import scenes_from_seeds
from aiprod.training.miniature.word_meanings import VALUE_INDICES, find_meanings
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.models.aiprod_v2.known_words import words_in


def test_words_mean_what_captions_with_them_state():
    found = find_meanings(scenes_from_seeds(range(50), mix=SceneMix()), count=20_000, drop=0.5, rng=random.Random(0))
    values, places = list(VALUE_INDICES), {word: place for place, word in enumerate(found.hashes.tolist())}
    for word, meaning in {"red": ("colour", "red"), "triangle": ("shape", "triangle"), "лодка": None, "kırmızı": ("colour", "red")}.items():
        (known,) = words_in(word)
        assert (known.hash in places) == (meaning is not None)
        assert meaning is None or values[int(found.values[places[known.hash]].argmax())] == meaning
