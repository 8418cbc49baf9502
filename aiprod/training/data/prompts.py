"""Turn a clip's captions into training prompts: add the trigger word, and shorten them to the model's prompt limit."""

import re
from collections.abc import Iterator
from dataclasses import replace

from aiprod.training.data.rows import Row, normalize_caption
from aiprod.training.data.triggers import TRIGGER_PLACEHOLDER, with_trigger
from aiprod_components.families.base import Family


def with_prompts(row: Row, family: Family, *, trigger: str | None = None, default_caption: str | None = None) -> Row:
    """Return a dataset's row (one clip) with its captions turned into training prompts.

    The row also gets notes, which are warnings for the user, for example that a caption was cut.
    `trigger` is the trigger word, which the model learns as a name for what the clips show.
    `default_caption` is the caption for a row that has none of its own.
    """
    captions = row.captions
    if not captions and default_caption:
        captions = (normalize_caption(default_caption),)
    if not captions:
        return row
    prompts = [as_prompt(caption, family, trigger=trigger) for caption in captions]
    first_prompt, *other_prompts = prompts
    # `_notes` detects a cut by comparing each prompt with its unshortened text.
    unshortened = (with_trigger(caption, trigger) if trigger else caption for caption in captions)
    notes = (note for caption, prompt in zip(unshortened, prompts, strict=True) for note in _notes(caption, prompt, family))
    unique_notes = dict.fromkeys(notes)  # unlike a set, this keeps the order
    return replace(row, caption=first_prompt, other_captions=tuple(other_prompts), notes=(*row.notes, *unique_notes))


def as_prompt(caption: str, family: Family, *, trigger: str | None) -> str:
    """Return the prompt that training uses for a caption: with the trigger word, and within the model's limit."""
    caption = normalize_caption(caption)
    maximum = family.limits.max_prompt_bytes
    if not trigger:
        return _shorten(caption, maximum)
    shortened = _shorten(with_trigger(caption, trigger), maximum)
    # Add the trigger again after shortening, since its only occurrence may have been in the part that was cut off.
    return _shorten(with_trigger(shortened, trigger), maximum)


def _shorten(text: str, maximum: int) -> str:
    """Shorten a text to at most `maximum` bytes.

    It is cut after a sentence, or else after a word, provided that this keeps at least half of the allowed length.
    """
    if len(text.encode()) <= maximum:
        return text
    truncated = text.encode()[:maximum].decode(errors="ignore")
    for boundary in (r"[.!?](?= )|[。！？]", r"\S(?= )"):  # first the end of a sentence, then the end of a word
        ends = [
            found.end()
            for found in re.finditer(boundary, text[: len(truncated) + 1])
            if len(truncated) // 2 <= found.end() <= len(truncated)
        ]
        if ends:
            return truncated[: ends[-1]]
    return truncated


def _notes(caption: str, prompt: str, family: Family) -> Iterator[str]:
    if caption != prompt:
        size = len(caption.encode())
        prompt_size = len(prompt.encode())
        maximum = family.limits.max_prompt_bytes
        yield f"its caption is too long: {size} bytes, and {family.name} takes {maximum}; the first {prompt_size} are trained"
    if truncation := family.truncation(prompt):
        yield f"the end of its caption is not read: {truncation}"
    if TRIGGER_PLACEHOLDER.search(prompt):
        yield "its caption has [trigger], which `aiprod train --trigger WORD` replaces"
