"""List the camera moves that LoRAs can make, and find the phrases in a prompt that ask for them.

A prompt with such a phrase can select the LoRA of that move (see `pipelines/features/camera.py`).
"""

import re
import unicodedata
from collections.abc import Iterable
from functools import cache

from aiprod_components.models.text.video_vocabulary import terms

# Maps each camera move to the id of its entry in `video_vocabulary.toml`. That entry lists the phrases for the move.
CAMERA_MOVES = {"dolly_in": 9, "dolly_out": 10, "dolly_left": 11, "dolly_right": 12, "jib_up": 21, "jib_down": 22, "static": 37}
AMBIGUOUS_VERBS = ("push", "pull")  # verbs that need not mean the camera: "she pulls back the curtain"


def move_in_name(name: str) -> str | None:
    """Return the camera move that a LoRA's file name contains, as in ltx-2-19b-lora-camera-control-dolly-in."""
    plain = re.sub(r"\W", "_", name.lower())
    return next((move for move in CAMERA_MOVES if f"camera_control_{move}" in plain), None)


def usual_phrases(move: str) -> list[str]:
    """Return the phrases that describe a move in the video vocabulary, without those that begin with an ambiguous verb."""
    return [alias for alias in terms()[CAMERA_MOVES[move]] if not alias.startswith(AMBIGUOUS_VERBS)]


def normalize_phrases(phrases: Iterable[str]) -> tuple[str, ...]:
    """Normalize phrases so that they can be searched for in a prompt that `normalize_text` has normalized.

    A phrase in Latin script gets a space at each end, as in " dolly in ", so that it matches only whole words.
    Other phrases get no such spaces, because scripts such as Chinese have no spaces between words.
    """
    forms = [form for form in map(_normalize_phrase, phrases) if form.strip()]
    return tuple(form if _is_latin(form.lstrip()[0]) else form.strip() for form in forms)


def _is_latin(character: str) -> bool:
    return unicodedata.name(character, "").startswith("LATIN")


@cache
def _normalize_phrase(phrase: str) -> str:
    """Normalize a phrase, and cache the result, since all families search for the same phrases."""
    return normalize_text(phrase)


def normalize_text(text: str) -> str:
    """Normalize a text: fold its case, drop hyphens, and put spaces around each word and punctuation mark."""
    folded = unicodedata.normalize("NFKC", text).casefold()
    folded = folded.replace("i\u0307", "i")  # the Turkish İ folds to an i with a combining dot
    plain = re.sub(r"[_-]", " ", folded)
    separated = "".join(character if _is_in_word(character) else f" {character} " for character in plain)
    words = " ".join(separated.split())
    return f" {words} "


def _is_in_word(character: str) -> bool:
    return unicodedata.category(character)[0] in "LMN"  # a letter, a combining mark or a number
