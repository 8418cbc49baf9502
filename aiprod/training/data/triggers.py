"""Add a LoRA's trigger word to a caption, or remove it. Only whole words match: "asks" does not contain the trigger "sks"."""

import re
from functools import cache

from aiprod_components.words import MARKS

PLACEHOLDER = re.compile(r"\[trigger\]", re.IGNORECASE)  # ai-toolkit's placeholder in captions
# Thai, Lao, Burmese, Khmer, Japanese and Chinese have no spaces between words, and Korean has none before its particles.
UNSPACED = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u9fff\uac00-\ud7af\uf900-\ufaff\uff66-\uff9f"
LETTER = rf"(?![{UNSPACED}])[\w{MARKS}]"  # a letter that continues a word, in scripts that have spaces


def with_trigger(caption: str, trigger: str) -> str:
    """Return the caption with the trigger in place of [trigger], or in front where it has neither."""
    caption = fill_in(caption, trigger)
    return caption if has_word(caption, trigger) else f"{trigger}, {caption}"


def fill_in(text: str, trigger: str | None) -> str:
    """Return the text with the trigger in place of [trigger]."""
    return PLACEHOLDER.sub(lambda found: trigger or found[0], text)


def has_word(text: str, word: str) -> bool:
    return _as_word(word).search(text) is not None


def without_trigger(caption: str, trigger: str | None) -> str:
    """Return a caption as it would be without the new word, its plural and its possessive."""
    bare = _as_word(trigger, ending="(?:e?s|['’]s)?").sub(" ", caption) if trigger else caption
    return " ".join(bare.split()).strip(" ,")


@cache
def _as_word(trigger: str, *, ending: str = "") -> re.Pattern[str]:
    """Return a pattern for the trigger. Where it begins or ends with a sign, as <sks> does, anything may stand beside it."""
    trigger = trigger.strip()
    before = f"(?<!{LETTER})" if re.match(LETTER, trigger) else ""
    after = f"{ending}(?!{LETTER})" if re.match(LETTER, trigger[-1:]) else ""
    return re.compile(before + r"\s+".join(map(re.escape, trigger.split())) + after, re.IGNORECASE)
