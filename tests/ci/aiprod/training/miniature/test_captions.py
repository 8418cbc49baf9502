"""Captions are grammatical, true and complete in every language."""

import random
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from importlib.resources import files

import pytest

from aiprod.training.miniature.world import scenes as world
from aiprod.training.miniature.world.captions import DROPPABLE, Caption, write_caption
from aiprod.training.miniature.world.grammar import (
    LANGUAGES,
    OBJECT_SLOTS,
    PHRASINGS,
    SLOTS,
    Forms,
    OneOf,
    Template,
    load_lexicon,
    read_lexicon,
)
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from tests.support.aiprod.training.miniature.languages import FIRST_LANGUAGES, every_language

UNTIDY = re.compile(r"[{}\[\]|~]|\s\s|^\s|\s$|\s[,.;:、。，]|[,;:、，—-]$|^[,.;:、。，—-]|[,、，]\s*[,、，。.]|[.。]{2}")
BALL = SceneObject("ball", "red", "big", "bounces", "slowly", (0.0, 0.0))
SQUARE = SceneObject("square", "blue", "small", "stays still", "slowly", (0.2, 0.0))


def random_scene(rng: random.Random, *, two: bool) -> Scene:
    def thing() -> SceneObject:
        shape, colour = rng.choice(world.SHAPES), rng.choice(list(world.COLOURS))
        size, motion = rng.choice(list(world.SIZES)), rng.choice(list(world.MOTIONS))
        return SceneObject(shape, colour, size, motion, rng.choice(world.SPEEDS), (0.0, 0.0))

    things = (thing(), thing()) if two else (thing(),)
    background, pattern = rng.choice(list(world.BACKGROUNDS)), rng.choice(world.PATTERNS)
    return Scene(things, background, pattern, rng.choice(list(world.CAMERAS)), rng.choice(world.RELATIONS) if two else None)


def expected(scene: Scene) -> dict[str, str]:
    """All attributes that a caption of the scene can state."""
    things = scene.things[::-1] if scene.relation == "in front of" else scene.things
    facts = {f"{slot}{suffix}": getattr(thing, slot) for thing, suffix in zip(things, ("", "_2"), strict=False) for slot in OBJECT_SLOTS}
    facts |= {"background": scene.background, "camera": scene.camera}
    if scene.pattern != "plain":
        facts["pattern"] = scene.pattern
    if scene.relation:
        facts["relation"] = scene.relation
    elif things[0].motion != "stays still":
        facts["speed"] = things[0].speed
    return facts


def some_captions(language: str, *, count: int, drop: float) -> Iterator[tuple[Scene, Caption]]:
    rng = random.Random(0)
    for number in range(count):
        scene = random_scene(rng, two=number % 2 == 1)
        yield scene, write_caption(scene, language=language, rng=rng, drop=drop, phrasings=PHRASINGS[number % 3 == 0])


def scenes_stating(slot: str) -> dict[str, Scene]:
    """For each value of a slot, a scene with that value; the scenes do not differ otherwise."""
    two = slot.endswith("_2") or slot == "relation"
    base = Scene((BALL, SQUARE), "black", "dots", "jib up", "left of") if two else Scene((BALL,), "navy", "dots", "jib up")
    if slot in ("background", "pattern", "camera", "relation"):
        return {value: replace(base, **{slot: value}) for value in SLOTS[slot]}
    index = 1 if two else 0

    def with_value(value: str) -> Scene:
        things = list(base.things)
        things[index] = replace(things[index], **{slot.removesuffix("_2"): value})
        return replace(base, things=tuple(things))

    return {value: with_value(value) for value in SLOTS[slot]}


def literal_pieces(word: object) -> Iterator[list[str]]:
    """The variants of a word, each as the literal pieces that must be in the text."""
    if isinstance(word, Template):
        for alternative in word.alternatives:
            yield [node for node in alternative if isinstance(node, str)]
    else:
        assert isinstance(word, OneOf | Forms)
        for item in word.words.values() if isinstance(word, Forms) else word.words:
            yield from literal_pieces(item)


# --- every language
@pytest.mark.parametrize(
    ("languages", "count"),
    [
        pytest.param(LANGUAGES, 10, id="all"),
        pytest.param(FIRST_LANGUAGES, 150, id="first"),
        pytest.param(LANGUAGES, 300, id="all, many", marks=pytest.mark.slow),
    ],
)
@pytest.mark.parametrize("drop", [0.0, 0.4, 1.0])
def test_a_caption_is_tidy_and_says_what_it_states(languages: Iterable[str], count: int, drop: float) -> None:
    for language in languages:
        words = {
            key: [[piece.casefold() for piece in way] for way in literal_pieces(word)] for key, word in load_lexicon(language).words.items()
        }
        for scene, caption in some_captions(language, count=count, drop=drop):
            facts, stated, text = expected(scene), caption.attributes, caption.text.casefold()
            left_out = facts.keys() - stated.keys()
            assert stated.items() <= facts.items() and left_out <= DROPPABLE, caption
            assert drop != 0.0 or left_out <= ({"camera"} if scene.camera == "static" else set()), caption
            assert drop != 1.0 or stated.keys().isdisjoint(DROPPABLE), caption
            assert "motion" in stated or "speed" not in stated, caption
            assert text and not UNTIDY.search(text), caption
            for slot, value in stated.items():
                assert any(all(piece in text for piece in way) for way in words[slot.removesuffix("_2"), value]), (slot, caption)


@every_language
def test_every_value_can_be_stated_and_has_texts_of_its_own(language: str) -> None:
    for slot in SLOTS:
        seen: dict[str, str] = {}
        for value, scene in scenes_stating(slot).items():
            rng = random.Random(1)
            captions = [write_caption(scene, language=language, rng=rng) for _ in range(60 if value == "static" else 25)]
            assert value in {caption.attributes.get(slot) for caption in captions}, (slot, value)
            for caption in captions if value != "static" else ():  # which is mostly left unsaid
                assert seen.setdefault(caption.text.casefold().rstrip(".。"), value) == value, (slot, caption)


@pytest.mark.parametrize("language", [*sorted(FIRST_LANGUAGES), "th"])
def test_some_captions_end_with_a_full_stop(language: str) -> None:
    stop = load_lexicon(language).stop
    ends = {caption.text.endswith(stop) for _, caption in some_captions(language, count=100, drop=0.0)}
    assert ends == ({True, False} if stop else {True})  # Thai has none


def test_the_same_seed_writes_the_same_caption() -> None:
    first, second = (list(some_captions("en", count=20, drop=0.3)) for _ in range(2))
    assert first == second


# --- what some languages must get right
@pytest.mark.parametrize(
    ("scene", "drop", "text"),
    [
        (Scene((BALL,), "navy"), 0.0, "a big red ball bounces slowly on a navy background"),
        (Scene((BALL,), "navy"), 0.3, "red ball, bouncing, navy background"),
        (
            Scene((replace(BALL, size="small"), SQUARE), "black", relation="left of"),
            0.3,
            "a small red ball to the left of a small blue square on a black background",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_plain_english_occurs(scene: Scene, drop: float, text: str) -> None:
    rng = random.Random(0)
    assert any(write_caption(scene, language="en", rng=rng, drop=drop).text == text for _ in range(9000))


@pytest.mark.parametrize("phrasings", PHRASINGS)
def test_the_nearer_object_is_named_first(phrasings):
    rng, scene = random.Random(0), Scene((SQUARE, replace(BALL, colour="green")), "black", relation="in front of")
    for _ in range(50):
        caption = write_caption(scene, language="en", rng=rng, phrasings=phrasings)
        assert caption.attributes["colour"] == "green" and caption.attributes["colour_2"] == "blue"
        assert caption.text.casefold().index("green") < caption.text.casefold().index("blue")


def test_english_says_an_before_a_vowel():
    found = " ".join(caption.text.casefold() for _, caption in some_captions("en", count=1000, drop=0.6))
    assert "an orange" in found
    assert not re.search(r"\ba [aeiou]|\ban [^aeiou]", found)


def big(shape: str, colour: str) -> Scene:
    return Scene((replace(BALL, shape=shape, colour=colour),), "black")


TWO = Scene((BALL, replace(SQUARE, shape="star")), "black", relation="left of")


@pytest.mark.parametrize(
    ("language", "scene", "phrases"),
    [
        ("de", big("ball", "red"), {"ein großer roter ball", "eine große rote kugel"}),
        ("de", big("square", "blue"), {"ein großes blaues quadrat"}),
        ("es", big("star", "yellow"), {"una estrella amarilla grande"}),
        ("fr", big("cross", "white"), {"une grande croix blanche"}),
        ("it", big("ring", "red"), {"un grande anello rosso"}),
        ("pt", big("cross", "yellow"), {"uma cruz amarela grande"}),
        ("ru", big("ring", "blue"), {"большое синее кольцо"}),
        ("zh-Hans", big("star", "red"), {"一颗红色的大星星"}),
        ("zh-Hant", big("ball", "red"), {"一個紅色大球"}),
        ("ja", big("ball", "red"), {"大きな赤いボール"}),
        ("de", TWO, {"von einem kleinen blauen stern"}),
        ("ru", TWO, {"слева от маленькой синей звезды"}),
    ],
)
def test_words_agree_with_their_noun(language: str, scene: Scene, phrases: set[str]) -> None:
    rng = random.Random(1)
    found = " ".join(write_caption(scene, language=language, rng=rng).text.casefold() for _ in range(400))
    assert all(phrase.casefold() in found for phrase in phrases)


# --- errors
@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('triangle = "triangle"\n', "", r"xx\.toml: shape\.triangle: is missing"),
        ('stop = "."\n', "", r"xx\.toml: stop: is missing"),
        ('cyan = "cyan"', 'cyan = ""', r"colour\.cyan: .*empty"),
        ('cyan = "cyan"', 'cyan = { plural = "cyan" }', r"colour\.cyan: plural is neither in forms nor in classes"),
        ('cyan = "cyan"', 'cyan = { bare = "cyan" }', r"colour\.cyan: has no form for base"),
        ('cyan = "cyan"', 'cyan = "cyan~x"', r"xx\.toml: paradigms\.x: is missing"),
        ('cyan = "cyan"', 'cyan = "cy{an"', r"colour\.cyan: { has no partner"),
        ('cyan = "cyan"', 'cyan = "cy[an"', r"colour\.cyan: \[ without \]"),
        ('cyan = "cyan"', 'cyan = "{hue}"', r"{hue} names neither a slot nor a phrase"),
        (
            '    "{thing}[ {motion}[ {speed}]][ {ground}][, {camera}]",',
            '    "{thing}[ {motion}]",',
            r"one\.seen number 1: does not state background",
        ),
    ],
)
def test_an_invalid_lexicon_is_refused_with_file_and_key(old, new, message):
    text = (files("aiprod_components.miniature") / "lexicon" / "en.toml").read_text(encoding="utf-8")
    assert old in text
    with pytest.raises(ValueError, match=message):
        read_lexicon("xx", text.replace(old, new, 1))


def test_an_unknown_language_is_refused_with_the_known_ones():
    with pytest.raises(ValueError, match="en, eo, es, et"):
        write_caption(Scene((BALL,), "navy"), language="tlh", rng=random.Random(0))
