"""Find example prompts ("ideas") that the miniature renders well, in each language. The playground and warnings recommend them.

Usage: python -m aiprod.training.miniature.quality.ideas [LANGUAGE ...]

Each example scene is phrased in many ways. The phrasings are ranked by how well the denoiser's cross-attention
understands them. Videos are then generated for the best phrasings, and the judge (`miniature/judge/`) checks from the
pixels that they show the scene. The first phrasing that passes is written to ideas.json.
"""

import argparse
import json
import random
import sys
from functools import cache
from pathlib import Path
from typing import NamedTuple, cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod.training.miniature.objectives.cross_attention import CrossAttentionProbe
from aiprod.training.miniature.quality.examiner import Examiner, judge_clip
from aiprod.training.miniature.world.captions import Caption, write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod.training.miniature.world.scenes import BACKGROUNDS, COLOURS, MOTIONS, SHAPES, Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, make_tokenizer

FILE = Path(__file__).with_suffix(".json")
STATED_ATTRIBUTES = ("shape", "colour", "size", "motion", "speed", "background")  # the attributes that each prompt states
PHRASINGS = 24  # number of phrasings that are written for each example and language
MAX_JUDGED = 3  # a video is generated for at most this many of the best phrasings
# `IdeaFinder.misread` scores a phrasing, and lower is better: 0 means that the denoiser understands the intended scene, and
# about 1 that it understands another scene. Up to this score, one good video is enough to accept the phrasing.
GOOD_SCORE = 0.2
# A phrasing with a higher score is dropped. Near 0.5 the seed decides which scene appears, so one good video says little
# about the next.
MAX_SCORE = 0.35
PLAINEST_BONUS = 0.05  # subtracted from the score of the plainest phrasing, so that it wins close cases
SEEDS = range(3)  # a phrasing that scores above GOOD_SCORE must give a good video with each of these seeds
MIN_IDEAS = 3  # min number of prompts per language


class Example(NamedTuple):
    """Describes a scene with one object."""

    shape: str
    colour: str
    motion: str
    background: str


# The first example is the one that warnings and samples use. Orbits and bounces are left out, since many seeds smear them.
EXAMPLES = (
    Example("ball", "orange", "moves right", "navy"),
    Example("ball", "purple", "shrinks", "gray"),
    Example("ball", "white", "grows", "teal"),
    Example("square", "blue", "moves down", "black"),
    Example("ring", "pink", "moves up", "black"),
)
# Further examples, for languages in which too few of those above pass.
SPARE_EXAMPLES = tuple(
    Example("ball", colour, motion, background)
    for colour, background in (("yellow", "black"), ("red", "navy"), ("green", "gray"), ("cyan", "brown"))
    for motion in ("moves down", "moves left", "moves right", "moves up", "shrinks", "grows")
)


class _UnpunctuatedRandom(random.Random):
    """Serves as the `rng` of `write_caption`: words are chosen at random, but no capital or full stop is ever added."""

    def getrandbits(self, k: int, /) -> int:  # without this override, `choice` would use the constant `random` below
        return super().getrandbits(k)

    def random(self) -> float:
        return 0.999


class _FirstChoiceRandom(_UnpunctuatedRandom):
    """Chooses the first word and phrasing of each list."""

    def getrandbits(self, k: int, /) -> int:
        return 0


def describe(example: Example, *, language: str = "en", phrasing: int = 0) -> Caption:
    """Describe an example. Phrasing 0 is the plainest."""
    scene = Scene((SceneObject(example.shape, example.colour, "big", example.motion, "slowly", start=(0.0, 0.0)),), example.background)
    return write_caption(
        scene, language=language, rng=_UnpunctuatedRandom(phrasing) if phrasing else _FirstChoiceRandom(), slots=STATED_ATTRIBUTES
    )


def read_ideas() -> dict[str, dict[str, str]]:
    """Return the ideas of each language by their English texts."""
    return json.loads(FILE.read_text(encoding="utf-8"))


class IdeaFinder:
    def __init__(self, examiner: Examiner) -> None:
        self._examiner = examiner
        self._encoder = cast(TextEncoder, examiner.family.load("text_encoder"))
        self._tokenize = make_tokenizer(self._encoder.config)
        self._reader = CrossAttentionProbe("denoiser", weights=SHIPPED_WEIGHTS, device=torch.device("cpu"))
        self._neighbours = cache(self._read_neighbours)

    def find(self, language: str) -> dict[str, str]:
        """Return a language's ideas by their English texts, without the examples that no phrasing brings out."""
        found: dict[str, str] = {}
        for example in (*EXAMPLES, *SPARE_EXAMPLES):
            if (example in EXAMPLES or len(found) < MIN_IDEAS) and (text := self._phrase(example, language)):
                found[describe(example).text] = text
        return found

    def misread(self, texts: list[str], example: Example) -> list[float]:
        """Return how far the denoiser mistakes each text for another scene: from 0 (the example) to about 1 (the likeliest other)."""
        known = self._neighbours(example)
        ways = known[1:] - known[0]
        return ((self._read(texts) - known[0]) @ ways.T / ways.square().sum(dim=1)).amax(dim=1).tolist()

    def comes_out(self, text: str, example: Example, *, seed: int) -> bool:
        return all(judge_clip(self._examiner.frames({"prompt": text, "seed": seed}), describe(example)).right.values())

    def _phrase(self, example: Example, language: str) -> str | None:
        texts = list(dict.fromkeys(describe(example, language=language, phrasing=each).text for each in range(PHRASINGS)))
        fractions = {text: fraction for text, fraction in zip(texts, self.misread(texts, example), strict=True) if fraction <= MAX_SCORE}
        for text in sorted(fractions, key=lambda text: fractions[text] - PLAINEST_BONUS * (text == texts[0]))[:MAX_JUDGED]:
            if all(self.comes_out(text, example, seed=seed) for seed in (SEEDS[:1] if fractions[text] <= GOOD_SCORE else SEEDS)):
                return text
        return None

    def _read_neighbours(self, example: Example) -> Float[Tensor, "N A"]:
        """Read an example in English, then all that differ from it in one value."""
        slots = zip(Example._fields, (SHAPES, COLOURS, MOTIONS, BACKGROUNDS), strict=True)
        others = (example._replace(**{slot: value}) for slot, values in slots for value in values)
        return self._read([describe(each).text for each in dict.fromkeys((example, *others))])

    def _read(self, texts: list[str]) -> Float[Tensor, "N A"]:
        tokens = self._tokenize(texts)
        return self._reader.read(self._encoder(tokens), tokens.mask, queries=16).flatten(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=f"Find prompts that the judge passes, and write them to {FILE.name}.")
    parser.add_argument("languages", nargs="*", default=LANGUAGES, metavar="LANGUAGE", help="default: all, at about a minute each")
    languages = parser.parse_args().languages
    if unknown := [language for language in languages if language not in LANGUAGES]:
        parser.error(f"language {unknown[0]!r} has no lexicon; the languages are {', '.join(LANGUAGES)}")
    finder = IdeaFinder(Examiner(make_family("miniature")))
    for language in languages:
        found = finder.find(language)
        ideas = dict(sorted((read_ideas() | {language: found}).items()))
        FILE.write_text(f"{json.dumps(ideas, ensure_ascii=False, indent=2)}\n", encoding="utf-8")
        sys.stderr.write(f"{language}: {len(found)} ideas\n")


if __name__ == "__main__":
    main()
