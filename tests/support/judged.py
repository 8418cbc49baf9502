"""List what the judge finds wrong in a video, given its English prompt."""

import re

from aiprod.training.miniature.dataset import FRAME_RATE
from aiprod.training.miniature.judge.reader import read_clip, score
from aiprod.training.miniature.world.scenes import BACKGROUNDS, COLOURS, MOTIONS, SHAPES, SIZES, SPEEDS

WORDS = {"shape": SHAPES, "colour": COLOURS, "size": SIZES, "motion": MOTIONS, "speed": SPEEDS}


def stated(prompt):
    """What an English prompt says of one thing in the miniature's own words."""
    named = {slot: word for slot, words in WORDS.items() for word in words if re.search(rf"\b{word}\b", prompt)}
    grounds = [colour for colour in BACKGROUNDS if f"{colour} background" in prompt]
    return {**named, "background": grounds[0]} if grounds else named


def faults(frames, prompt):
    seen = read_clip(frames, frame_rate=FRAME_RATE)
    wrong = [slot for slot, right in score(seen, stated(prompt)).items() if not right]
    return [f"{', '.join(wrong)} ({seen.refused or seen.things})"] if wrong else []
