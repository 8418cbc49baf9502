"""Warn about prompts that a model truncates, or that use another tool's syntax, such as `<lora:name>` or `--ar 16:9`."""

import re
from collections.abc import Iterator

from aiprod_components.errors import shown
from aiprod_components.families.base import Family
from aiprod_components.values import Loss

WEIGHTS = "weights are not supported; stress a thing in words"
CHOICES = "choices are not supported; write one of them"
SETTINGS = "give settings as fields, such as size, seconds or seed"
# Patterns of other tools' syntax, each with advice. Lengths are bounded, so that no text makes a search slow.
SYNTAX = {
    r"(?i:<(lora|lyco|hypernet):[^<>]{1,200}>)": "name a LoRA in loras",
    r"\bembedding:[\w.-]+": "embeddings are not supported; describe it in words",
    r"(?<![^\s,;])--[A-Za-z][A-Za-z_-]{0,30}[ =]\d[\d:.x]*(?![\w-])": SETTINGS,
    r"(?<![^\s,;])(--|—|–)(ar|fps|seed|steps|cfg|motion) ?\d[\d:.]*": SETTINGS,
    r"(?<![^\s,;])--(style \w+|raw|tile|loop|niji|turbo|video)(?=\s*$|\s+--)": SETTINGS,
    r"(?<![^\s,;])--(no|n|neg|negative|negative[_-]prompt) [^\s-]+(?![^-\d]{0,200}\w--)": "say what to avoid in negative_prompt",
    r'(?i:(?<!")\bnegative[ _]prompt\s*[:=])': "say what to avoid in negative_prompt",
    r"\bSteps: \d+,|(?i:\b(seed|cfg|cfg[ _]scale)\s*[:=]\s*\d+)": SETTINGS,
    r"[(（][^()（）]{0,200}[^\s\d(（:：][:：](-?\d?\.\d+|-?\d| [01]\.\d+)[)）]": WEIGHTS,
    r"\({2,}[^()\d]{1,200}\){2,}|\([^()]{1,200}\)(\+{1,9}|[01]\.\d+)(?![^\s,.])": WEIGHTS,
    r"[^\W\d]{1,40} ?::-?\d[\d.]*": WEIGHTS,
    r'\{[^{}"|]{0,200}\|[^{}"]{0,400}\}|\[[^\[\]"|:\d]{1,100}\|[^\[\]":\d]{1,200}\]': CHOICES,
    r"(?<!\w)__[^\W_][\w/-]{0,100}__(?!\w)": "wildcards are not supported; write one of their lines",
    r"\[[^\[\]:\d]{0,100}:([^\[\]:\d]{0,100}:)?0?\.\d+\]": "a prompt cannot change between steps; write one text",
    r"(?<=[a-z,.]\s)BREAK(?=\s[a-z(])": "leave it out",
}
PATTERNS = {re.compile(pattern): way_out for pattern, way_out in SYNTAX.items()}
# A quick filter: every pattern needs one of these, and most prompts have none.
MARKS = re.compile(r"[<(（{\[:=—–]|--|__|BREAK")


def warn_of_syntax(text: str, *, field: str) -> Iterator[str]:
    """Yield a warning for each kind of another tool's syntax in a text."""
    if not MARKS.search(text):
        return
    found = {way_out: match[0] for pattern, way_out in reversed(PATTERNS.items()) if (match := pattern.search(text))}
    for way_out, written in found.items():
        yield f"{field}: {shown(written)} looks like another tool's syntax, but the model reads it as words; {way_out}"


def unread_end(text: str, *, field: str, family: Family) -> list[Loss]:
    """Return a warning if a text is longer than the model reads."""
    cut = family.truncation(text)
    return [] if cut is None else [Loss(f"{field}: {cut}: {text[:40]}…; shorten it", field=field)]
