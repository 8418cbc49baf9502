"""Warn about prompts that a model truncates, or that use another tool's syntax, such as `<lora:name>` or `--ar 16:9`."""

import re
from collections.abc import Iterator

from aiprod_components.errors import shown
from aiprod_components.families.base import Family
from aiprod_components.values import Loss

# Advice that several patterns share.
WEIGHTS_HINT = "weights are not supported; stress a thing in words"
CHOICES_HINT = "choices are not supported; write one of them"
SETTINGS_HINT = "give settings as fields, such as size, seconds or seed"
# Patterns of other tools' syntax, each with advice. Repetitions are bounded, so that no prompt can make a search
# slow.
SYNTAX = {
    # <lora:name:0.8>, and embedding:name
    r"(?i:<(lora|lyco|hypernet):[^<>]{1,200}>)": "name a LoRA in loras",
    r"\bembedding:[\w.-]+": "embeddings are not supported; describe it in words",
    # Command-line options. `(?<![^\s,;])` means: at the start of the text, or after whitespace, a comma or a semicolon.
    # The four patterns match, for example: --w 832, —ar16:9, --style raw, and --no text.
    r"(?<![^\s,;])--[A-Za-z][A-Za-z_-]{0,30}[ =]\d[\d:.x]*(?![\w-])": SETTINGS_HINT,
    r"(?<![^\s,;])(--|—|–)(ar|fps|seed|steps|cfg|motion) ?\d[\d:.]*": SETTINGS_HINT,
    r"(?<![^\s,;])--(style \w+|raw|tile|loop|niji|turbo|video)(?=\s*$|\s+--)": SETTINGS_HINT,
    r"(?<![^\s,;])--(no|n|neg|negative|negative[_-]prompt) [^\s-]+(?![^-\d]{0,200}\w--)": "say what to avoid in negative_prompt",
    # Pasted settings, such as "Negative prompt:" or "Steps: 20,"
    r'(?i:(?<!")\bnegative[ _]prompt\s*[:=])': "say what to avoid in negative_prompt",
    r"\bSteps: \d+,|(?i:\b(seed|cfg|cfg[ _]scale)\s*[:=]\s*\d+)": SETTINGS_HINT,
    # Weights, such as (word:1.2), ((word)), (word)++ or word::2
    r"[(（][^()（）]{0,200}[^\s\d(（:：][:：](-?\d?\.\d+|-?\d| [01]\.\d+)[)）]": WEIGHTS_HINT,
    r"\({2,}[^()\d]{1,200}\){2,}|\([^()]{1,200}\)(\+{1,9}|[01]\.\d+)(?![^\s,.])": WEIGHTS_HINT,
    r"[^\W\d]{1,40} ?::-?\d[\d.]*": WEIGHTS_HINT,
    # Choices, such as {red|blue} or [red|blue]
    r'\{[^{}"|]{0,200}\|[^{}"]{0,400}\}|\[[^\[\]"|:\d]{1,100}\|[^\[\]":\d]{1,200}\]': CHOICES_HINT,
    # Wildcards, such as __colours__
    r"(?<!\w)__[^\W_][\w/-]{0,100}__(?!\w)": "wildcards are not supported; write one of their lines",
    # Prompt editing, such as [cat:dog:0.5]
    r"\[[^\[\]:\d]{0,100}:([^\[\]:\d]{0,100}:)?0?\.\d+\]": "a prompt cannot change between steps; write one text",
    # The keyword BREAK, with which Stable Diffusion's web UI splits a prompt
    r"(?<=[a-z,.]\s)BREAK(?=\s[a-z(])": "leave it out",
}
PATTERNS = {re.compile(pattern): way_out for pattern, way_out in SYNTAX.items()}
# A quick filter: every pattern needs one of these, and most prompts have none.
MARKS = re.compile(r"[<(（{\[:=—–]|--|__|BREAK")


def warn_of_syntax(text: str, *, field: str) -> Iterator[str]:
    """Yield a warning for each kind of another tool's syntax in a text."""
    if not MARKS.search(text):
        return
    # Keep one matched text for each piece of advice. The patterns are tried in reverse order, so that the match of an
    # earlier pattern overwrites the match of a later pattern.
    found: dict[str, str] = {}
    for pattern, way_out in reversed(PATTERNS.items()):
        if match := pattern.search(text):
            found[way_out] = match[0]
    for way_out, written in found.items():
        yield f"{field}: {shown(written)} looks like another tool's syntax, but the model reads it as words; {way_out}"


def warn_of_truncation(text: str, *, field: str, family: Family) -> list[Loss]:
    """Return a warning if a text is longer than the model reads."""
    cut = family.truncation(text)
    return [] if cut is None else [Loss(f"{field}: {cut}: {text[:40]}…; shorten it", field=field)]
