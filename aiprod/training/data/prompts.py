"""Turn a clip's captions into training prompts: add the trigger word, and shorten them to the model's prompt limit."""

import re
from collections.abc import Iterator
from dataclasses import replace

from aiprod.training.data.rows import Row, plain_caption
from aiprod.training.data.triggers import PLACEHOLDER, with_trigger
from aiprod_components.families.base import Family


def with_prompts(row: Row, family: Family, *, trigger: str | None = None, common: str | None = None) -> Row:
    """Return the row with its captions as they are trained, and notes on what is lost of them. `common` serves a row that has none."""
    written = row.captions or ((plain_caption(common),) if common else ())
    if not written:
        return row
    first, *others = prompts = [as_prompt(caption, family, trigger=trigger) for caption in written]
    whole = (with_trigger(caption, trigger) if trigger else caption for caption in written)
    notes = dict.fromkeys(note for caption, prompt in zip(whole, prompts, strict=True) for note in _notes(caption, prompt, family))
    return replace(row, caption=first, other_captions=tuple(others), notes=(*row.notes, *notes))


def as_prompt(caption: str, family: Family, *, trigger: str | None) -> str:
    """Return one caption as it is trained."""
    caption, maximum = plain_caption(caption), family.limits.max_prompt_bytes
    if not trigger:
        return _shorten(caption, maximum)
    # Twice, since the trigger may have stood in the part that is cut off.
    return _shorten(with_trigger(_shorten(with_trigger(caption, trigger), maximum), trigger), maximum)


def _shorten(text: str, maximum: int) -> str:
    """Return at most so many bytes of a text: whole sentences where they fill half of that, else whole words."""
    if len(text.encode()) <= maximum:
        return text
    begin = text.encode()[:maximum].decode(errors="ignore")
    for edge in (r"[.!?](?= )|[。！？]", r"\S(?= )"):
        ends = [found.end() for found in re.finditer(edge, text[: len(begin) + 1]) if len(begin) // 2 <= found.end() <= len(begin)]
        if ends:
            return begin[: ends[-1]]
    return begin


def _notes(caption: str, prompt: str, family: Family) -> Iterator[str]:
    if caption != prompt:
        size, prompt_size, maximum = len(caption.encode()), len(prompt.encode()), family.limits.max_prompt_bytes
        yield f"its caption is too long: {size} bytes, and {family.name} takes {maximum}; the first {prompt_size} are trained"
    if unread := family.truncation(prompt):
        yield f"the end of its caption is not read: {unread}"
    if PLACEHOLDER.search(prompt):
        yield "its caption has [trigger], which `aiprod train --trigger WORD` replaces"
