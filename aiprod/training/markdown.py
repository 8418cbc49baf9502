"""Write the Markdown of model cards (a model's README on the Hugging Face Hub), escaping the user's text."""

import re
from collections.abc import Mapping, Sequence

import yaml

# Matches what Markdown or the Hugging Face Hub's math syntax would interpret: special characters anywhere, a list or
# heading marker at the start, and the "." or ")" after a list's number.
SPECIAL_CHARACTERS = re.compile(r"[\\`*_\[\]<>&~|#$]|^[-+=]|(?<=\d)[.)](?= |$)")


def as_model_card(metadata: Mapping[str, object], paragraphs: Sequence[str]) -> str:
    """Return a model card that begins with the metadata that the hub reads."""
    front_matter = f"---\n{yaml.safe_dump(dict(metadata), sort_keys=False, allow_unicode=True)}---"
    return "\n\n".join([front_matter, *paragraphs]) + "\n"


def as_sample(video: str, prompt: str) -> str:
    """Return an HTML video player, with the prompt below it. `video` is the file's path in the model's repository."""
    return f'<video src="{video}" controls loop muted></video>\n\n> {as_text(prompt)}'


def as_table(table: Sequence[Sequence[str]]) -> str:
    """Return a table whose first row names the columns."""
    head, *rows = table
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))


def as_text(text: str) -> str:
    """Return Markdown that shows a text as it is, on one line."""
    return SPECIAL_CHARACTERS.sub(r"\\\g<0>", " ".join(text.split()))


def as_code(text: str) -> str:
    """Return Markdown that shows a text as code, on one line."""
    ticks = _ticks_around(text, min_length=1)
    return f"{ticks} {' '.join(text.split())} {ticks}"


def as_block(text: str) -> str:
    """Return Markdown that shows a text as a block of code."""
    ticks = _ticks_around(text, min_length=3)
    return f"{ticks}\n{text}\n{ticks}"


def _ticks_around(text: str, *, min_length: int) -> str:
    """Return a run of backticks that can enclose the text: it is longer than any run of backticks in the text."""
    return "`" * max([min_length, *(len(ticks) + 1 for ticks in re.findall("`+", text))])
