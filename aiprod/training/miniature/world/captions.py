"""Write a random caption for a synthetic scene, in any language that has a lexicon (a file of words and sentence patterns).

A slot is an attribute that a caption can state, such as the shape or the colour. A scene with two objects also has the
slot "relation", such as "left of". The second object's slots end in SECOND_SUFFIX, as in "shape_2".
"""

import random
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Literal

from aiprod.training.miniature.world import scenes as world
from aiprod.training.miniature.world.grammar import (
    EMPTY,
    OBJECT_SLOTS,
    SECOND_SUFFIX,
    SLOTS,
    Lexicon,
    OneOf,
    Placeholder,
    Template,
    Word,
    class_of,
    load_lexicon,
)

# The slots that a caption may omit: all but the shapes and the relation.
DROPPABLE = frozenset(slot for slot in SLOTS if slot.removesuffix(SECOND_SUFFIX) not in ("shape", "relation"))
STATIC_CAMERA_PROBABILITY = 0.1  # if the camera does not move: the probability that the caption says so
# The probabilities that a caption begins with a capital, ends with a full stop, or is all lower case.
CAPITAL_PROBABILITY = 0.4
FULL_STOP_PROBABILITY = 0.3
LOWER_CASE_PROBABILITY = 0.08


@dataclass(frozen=True)
class Caption:
    """Holds a text, and the value of every slot that it states."""

    text: str
    attributes: dict[str, str]


def write_caption(
    scene: world.Scene,
    *,
    language: str,
    rng: random.Random,
    drop: float = 0.0,
    phrasings: Literal["seen", "held_out"] = "seen",
    slots: Collection[str] | None = None,
) -> Caption:
    """Write a caption for a scene.

    With `slots`, the caption states only those attributes. Otherwise it omits each attribute in DROPPABLE with the
    probability `drop`. `phrasings` chooses between the sentence patterns used in training ("seen") and those kept for
    evaluation ("held_out").
    """
    lexicon = load_lexicon(language)
    values = _slot_values(scene)
    stated = _draw_slots(values, drop=drop, rng=rng) if slots is None else slots
    values = {slot: value for slot, value in values.items() if slot in stated}
    # Each object's noun, by the suffix of its slots: "" for the first object, and SECOND_SUFFIX for the second.
    nouns = {"": _noun(lexicon, values["shape"], rng)}
    if "relation" in values:
        nouns[SECOND_SUFFIX] = _noun(lexicon, values["shape_2"], rng)
    # A lexicon has separate sentence patterns for scenes with one object and with two.
    phrasing = rng.choice(lexicon.phrasings["two" if "relation" in values else "one", phrasings])
    # Fill in the pattern, starting in the default grammatical form ("base") and with the first object (suffix "").
    phrase = _Writer(lexicon, values, nouns, rng).write(phrasing, "base", "")
    assert phrase is not None, "the checks of the lexicon exclude this"
    return Caption(_vary_typing(phrase.text, lexicon, rng), {slot: values[slot] for slot in SLOTS if slot in phrase.slots})


def _draw_slots(values: Mapping[str, str], *, drop: float, rng: random.Random) -> set[str]:
    """Choose what a caption states. Few captions mention a static camera."""
    omitted = {"camera"} if values["camera"] == "static" and rng.random() >= STATIC_CAMERA_PROBABILITY else set[str]()
    return {slot for slot in values if slot not in omitted and (slot not in DROPPABLE or rng.random() >= drop)}


def _slot_values(scene: world.Scene) -> dict[str, str]:
    """Return the value of every slot. The first object is the one that the relation is about."""
    values = {"background": scene.background}
    if scene.pattern != "plain":
        values["pattern"] = scene.pattern
    values["camera"] = scene.camera
    things = scene.things
    if scene.relation is not None:
        values["relation"] = scene.relation
        # The nearer thing is last in the scene, but a caption names it first: "X in front of Y".
        things = things[::-1] if scene.relation == "in front of" else things
    elif things[0].motion != "stays still":
        values["speed"] = things[0].speed
    for suffix, thing in zip(("", SECOND_SUFFIX), things, strict=False):
        values |= {f"shape{suffix}": thing.shape, f"colour{suffix}": thing.colour}
        values |= {f"size{suffix}": thing.size, f"motion{suffix}": thing.motion}
    return values


@dataclass(frozen=True)
class _Phrase:
    text: str
    slots: tuple[str, ...]


@dataclass(frozen=True)
class _Writer:
    lexicon: Lexicon
    facts: Mapping[str, str]
    nouns: Mapping[str, tuple[Word, str]]  # the noun chosen for each object, and its class
    rng: random.Random

    def write(self, word: Word, form: str, suffix: str) -> _Phrase | None:
        """Write a word in this form about this object; None when a fact that it needs is missing."""
        while not isinstance(word, Template):
            if isinstance(word, OneOf):
                word = self.rng.choice(word.words)
            else:
                word = word.get(form, self.nouns[suffix][1]) or EMPTY
        for alternative in word.alternatives:
            if (phrase := self._sequence(alternative, form, suffix)) is not None:
                return phrase
        return _Phrase("", ()) if word.optional else None

    def _sequence(self, nodes: "tuple[str | Placeholder | Template, ...]", form: str, suffix: str) -> _Phrase | None:
        text = ""
        slots = ()
        for node in nodes:
            if isinstance(node, str):
                text += node
                continue
            phrase = self._ref(node, form, suffix) if isinstance(node, Placeholder) else self.write(node, form, suffix)
            if phrase is None:
                return None
            text, slots = text + phrase.text, slots + phrase.slots
        return _Phrase(text, slots)

    def _ref(self, ref: Placeholder, form: str, suffix: str) -> _Phrase | None:
        form, suffix = ref.form or form, ref.suffix or suffix
        if ref.name in self.lexicon.phrases:
            return self.write(self.lexicon.phrases[ref.name], form, suffix)
        slot = ref.name + suffix if ref.name in OBJECT_SLOTS else ref.name
        if slot not in self.facts:
            return None
        word = self.nouns[suffix][0] if ref.name == "shape" else self.lexicon.words[ref.name, self.facts[slot]]
        phrase = self.write(word, form, suffix)
        return phrase and _Phrase(phrase.text, (*phrase.slots, slot))


def _noun(lexicon: Lexicon, shape: str, rng: random.Random) -> tuple[Word, str]:
    """Choose the noun for a shape first, since other words agree with its class."""
    word = lexicon.words["shape", shape]
    word = rng.choice(word.words) if isinstance(word, OneOf) else word
    return word, class_of(word)


def _vary_typing(text: str, lexicon: Lexicon, rng: random.Random) -> str:
    """Vary the text as people type it: with or without a capital and a full stop, sometimes all in lower case."""
    for pattern, replacement in lexicon.rules:
        text = pattern.sub(replacement, text)
    if rng.random() < LOWER_CASE_PROBABILITY:
        text = text.lower()
    if rng.random() < CAPITAL_PROBABILITY:
        text = lexicon.capitals.get(text[0], text[0].title()) + text[1:]
    return text + lexicon.stop if rng.random() < FULL_STOP_PROBABILITY else text
