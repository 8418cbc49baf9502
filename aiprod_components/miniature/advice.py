"""Warn a client about prompts that the miniature demo model cannot draw, and suggest a better one in the same language.

This module does not import torch.
"""

import json
from collections.abc import Iterable, Sequence
from functools import cache, reduce
from pathlib import Path

from aiprod_components.miniature.palette import BACKGROUNDS, COLOURS
from aiprod_components.miniature.prompts import language_of, patterns_in, read_prompt
from aiprod_components.miniature.vocabulary import impossible_backgrounds, impossible_objects, lexicons, unknown_words
from aiprod_components.words import words_in

# An example prompt and a sentence about the model, for each language.
# `aiprod/training/miniature/playground_greetings.py` generates examples.json.
EXAMPLES = Path(__file__).with_name("examples.json")
MODEL_FOR_SCENES = "wan2.2-5b"  # the full-size model that warnings recommend for what the demo model cannot draw
MODEL_FOR_FOOTAGE = "ltx2.3"  # the full-size model that warnings recommend for requests with an input video
MAX_LISTED_WORDS = 12  # max number of unknown words that a warning lists


def one_of(words: Iterable[str]) -> str:
    """Join words as in "a, b or c"."""
    *some, last = words
    return f"{', '.join(some)} or {last}"


def recommend_model(model: str) -> str:
    """Return the end of a sentence that recommends serving `model`."""
    return f"a real model, on a GPU and with the extra diffusers: `aiprod serve {model}`"


def warn_of_prompts(prompts: Sequence[str], *, loras: Iterable[str] = ()) -> str | None:
    """Return a warning if the prompts have unknown words, several objects or impossible colours; otherwise None.

    The words in the names of `loras` count as known.
    """
    lora_words = {word.casefold() for name in loras for word in words_in(name)}
    # Phrases such as "red background", which ask for a colour that only objects can have.
    bad_backgrounds = {prompt: list(impossible_backgrounds(prompt)) for prompt in prompts}
    parsed = {prompt: read_prompt(prompt) for prompt in prompts}  # once, since finding the language may try a hundred lexicons
    # The unknown words and the bad backgrounds. The keys are case-folded, so that each word is listed once.
    found = {
        word.casefold(): word for prompt in prompts for word in (*unknown_words(prompt, parsed[prompt].language), *bad_backgrounds[prompt])
    }
    unknown = [word for folded, word in found.items() if folded not in lora_words]
    problems = []
    # Remove the bad backgrounds from each prompt. Otherwise the "red" of "red background" would count as a second colour.
    without_backgrounds = (reduce(lambda text, ground: text.replace(ground, ""), bad_backgrounds[prompt], prompt) for prompt in prompts)
    if any((parsed.get(text) or read_prompt(text)).has_several_objects for text in without_backgrounds):
        problems.append("cannot draw two things, nor a second colour")
    if bad_object := next((bad_object for prompt in prompts for bad_object in impossible_objects(prompt)), None):
        problems.append(f"has no {bad_object}: a thing is {one_of(COLOURS)}")
    if unknown:
        more = f" and {len(unknown) - MAX_LISTED_WORDS} more" if len(unknown) > MAX_LISTED_WORDS else ""
        problems.append(f"did not understand: {', '.join(unknown[:MAX_LISTED_WORDS])}{more}")
    if not problems:
        return None
    example = _examples()[parsed[prompts[0]].language if len(prompts) == 1 else language_of(" ".join(prompts))]
    repertoire = f"one {one_of(lexicons()['en']['shape'])} on a ground of {one_of(BACKGROUNDS)}"
    advice = f'It draws {repertoire}, such as "{example["idea"]}"; anything else needs {recommend_model(MODEL_FOR_SCENES)}'
    warning = f"This demo model {'. It '.join(problems)}. {advice}"
    return f"{example['intro']} {warning}" if "intro" in example else warning


def warn_of_camera(prompt: str, *, is_given_plain: bool | None) -> str | None:
    """Return a warning if a camera move would be invisible on a plain background; otherwise None.

    `is_given_plain` says whether the input image has a plain background, and is None if there is no input image.
    """
    parsed = read_prompt(prompt)
    if is_given_plain is False or (is_given_plain is None and parsed.values("pattern")):
        return None
    patterns = (word if parsed.language == "en" else f'"{word}"' for word in patterns_in(parsed.language))
    way_out = "Give an image with a pattern" if is_given_plain else f"Make the background {one_of(patterns)}"
    return (
        f"This demo model cannot show a moving camera on a plain ground, where only the shape drifts. {way_out}, "
        f"or serve {recommend_model(MODEL_FOR_SCENES)}"
    )


@cache
def _examples() -> dict[str, dict[str, str]]:
    return json.loads(EXAMPLES.read_text(encoding="utf-8"))
