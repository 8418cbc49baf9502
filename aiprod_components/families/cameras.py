"""The moves of the camera that LoRAs make, and the words of a prompt that ask for them."""

import re
import unicodedata
from collections.abc import Iterable
from functools import cache

from aiprod_components.models.text.video_vocabulary import terms

# Move -> its term in the video vocabulary.
MOVES = {"dolly_in": 9, "dolly_out": 10, "dolly_left": 11, "dolly_right": 12, "jib_up": 21, "jib_down": 22, "static": 37}
AMBIGUOUS = ("push", "pull")  # "she pulls back the curtain"


def move_in_name(name: str) -> str | None:
    """Return the move that a file's name says, as in ltx-2-19b-lora-camera-control-dolly-in."""
    plain = re.sub(r"\W", "_", name.lower())
    return next((move for move in MOVES if f"camera_control_{move}" in plain), None)


def usual_phrases(move: str) -> list[str]:
    """Return what the video vocabulary calls a move."""
    return [alias for alias in terms()[MOVES[move]] if not alias.startswith(AMBIGUOUS)]


def searchable(phrases: Iterable[str]) -> tuple[str, ...]:
    """Return phrases as they are found in the `spaced` form of a prompt. Latin ones are whole words; other scripts join words."""
    forms = [form for form in map(_spaced_phrase, phrases) if form.strip()]
    return tuple(form if unicodedata.name(form[1], "").startswith("LATIN") else form.strip() for form in forms)


@cache
def _spaced_phrase(phrase: str) -> str:
    """Remember phrases, which every family has again, but no prompts."""
    return spaced(phrase)


def spaced(text: str) -> str:
    """Return a text without case and hyphens, and with a space around each word and each mark of punctuation."""
    plain = re.sub(r"[_-]", " ", unicodedata.normalize("NFKC", text).casefold().replace("i\u0307", "i"))
    apart = "".join(each if unicodedata.category(each)[0] in "LMN" else f" {each} " for each in plain)
    return f" {' '.join(apart.split())} "
