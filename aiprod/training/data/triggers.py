"""Add a LoRA's trigger word to a caption, or remove it. Only whole words match: "asks" does not contain the trigger "sks"."""

import re
from functools import cache

from aiprod_components.words import MARKS

TRIGGER_PLACEHOLDER = re.compile(r"\[trigger\]", re.IGNORECASE)  # ai-toolkit's placeholder in captions
# Thai, Lao, Burmese, Khmer, Japanese and Chinese have no spaces between words, and Korean has none before its particles.
UNSPACED = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u9fff\uac00-\ud7af\uf900-\ufaff\uff66-\uff9f"
# Matches a character that continues a word, in scripts that have spaces. `MARKS` adds the combining marks, such as
# accents, which `\w` does not match.
LETTER = rf"(?![{UNSPACED}])[\w{MARKS}]"


def with_trigger(caption: str, trigger: str) -> str:
    """Replace the placeholder [trigger] by the trigger word. If the caption then lacks the word, put it in front."""
    caption = replace_placeholder(caption, trigger)
    return caption if has_word(caption, trigger) else f"{trigger}, {caption}"


def replace_placeholder(text: str, trigger: str | None) -> str:
    """Replace the placeholder [trigger] by the trigger word. Without a trigger, return the text unchanged."""
    return TRIGGER_PLACEHOLDER.sub(lambda found: trigger or found[0], text)


def has_word(text: str, word: str) -> bool:
    return _word_pattern(word).search(text) is not None


def without_trigger(caption: str, trigger: str | None) -> str:
    """Remove the trigger word from a caption, including its plural and possessive forms."""
    bare = _word_pattern(trigger, ending="(?:e?s|['’]s)?").sub(" ", caption) if trigger else caption
    return " ".join(bare.split()).strip(" ,")


@cache
def _word_pattern(trigger: str, *, ending: str = "") -> re.Pattern[str]:
    """Return a pattern that matches the trigger as a whole word, followed by the pattern `ending`.

    Where the trigger begins or ends with punctuation, as <sks> does, no word boundary is required on that side.
    """
    trigger = trigger.strip()
    before = f"(?<!{LETTER})" if re.match(LETTER, trigger) else ""
    after = f"{ending}(?!{LETTER})" if re.match(LETTER, trigger[-1:]) else ""
    return re.compile(before + r"\s+".join(map(re.escape, trigger.split())) + after, re.IGNORECASE)
