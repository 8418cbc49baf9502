"""The page's ideas for the miniature come out: the judge finds each stated attribute in the video of every seed.

pytest -m slow tests/playground/test_ideas.py
"""

import re

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.lab.dataset import FRAME_RATE
from aiprod_components.lab.judge.reading import read_clip, score
from aiprod_components.lab.quality.examiner import Examiner
from aiprod_components.lab.world.scenes import BACKGROUNDS, COLOURS, MOTIONS, SHAPES, SIZES, SPEEDS
from deployments.api.playground.greetings import write_ideas

SEEDS = range(6)
WORDS = {"shape": SHAPES, "colour": COLOURS, "size": SIZES, "motion": MOTIONS, "speed": SPEEDS}
IDEAS = write_ideas("en")


def stated(prompt: str) -> dict[str, str]:
    """What an English prompt says of one thing in the miniature's own words."""
    named = {slot: word for slot, words in WORDS.items() for word in words if re.search(rf"\b{word}\b", prompt)}
    grounds = [colour for colour in BACKGROUNDS if f"{colour} background" in prompt]
    return {**named, "background": grounds[0]} if grounds else named


@pytest.fixture(scope="module")
def examiner() -> Examiner:
    return Examiner(make_family("miniature"))


def faults(examiner: Examiner, prompt: str, *, seed: int) -> list[str]:
    reading = read_clip(examiner.frames({"prompt": prompt, "seed": seed}), frame_rate=FRAME_RATE)
    wrong = [slot for slot, right in score(reading, stated(prompt)).items() if not right]
    return [f"seed {seed}: {', '.join(wrong)} ({reading.refused or reading.things})"] if wrong else []


@pytest.mark.slow
@pytest.mark.parametrize("prompt", IDEAS)
def test_an_example_comes_out_whatever_the_seed(examiner: Examiner, prompt: str) -> None:
    assert [fault for seed in SEEDS for fault in faults(examiner, prompt, seed=seed)] == []


def test_each_idea_says_what_the_miniature_knows() -> None:
    assert len(IDEAS) >= 4
    assert [prompt for prompt in IDEAS if not {"shape", "colour", "motion"} <= stated(prompt).keys()] == []
