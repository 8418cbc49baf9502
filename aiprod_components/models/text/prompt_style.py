"""Build the instruction that asks a language model to enhance a prompt, and check or repair its answer.

The style guide and the instruction's wording are in `prompt_style.toml`. The answer must be one line of the form
"Style: <style>, <rest>".
"""

import re
import tomllib
from collections.abc import Sequence
from functools import cache
from importlib.resources import files
from itertools import pairwise, zip_longest
from typing import Any

from aiprod_components.models.text.languages import find_language, find_script

_FILE = "prompt_style.toml"
_MARKUP = "*_`\"'“”„«»「」『』 \t"  # what language models put around an answer
STEM_LETTERS = 3  # words that begin with this many equal letters count as forms of one word
WORD = re.compile(rf"[^\W\d_]{{{STEM_LETTERS},}}")  # a word of at least `STEM_LETTERS` letters
# In these scripts, a prompt and its answer are compared word by word. Other scripts are compared by characters.
SPACED_SCRIPTS = ("LATIN", "CYRILLIC", "GREEK")
SENTENCE = re.compile(r".+?(?:[.!?।؟][\"”]?(?:\s+|$)|[。！？]\s*|$)")  # one sentence with its final punctuation, in any script
LABEL = re.compile(r"^(?:\d+[.)]\s|[-•#]+\s|(?:\w+ ){0,2}prompt\W*:)[\s*_\"“]*", re.IGNORECASE)  # a bullet, number or "Prompt:"
# When an answer lacks the required form and is repaired, the sentences that match this pattern are dropped. They are English
# remarks to the reader ("Sure", "I hope"), copies from the instruction ("<style>", "Style"), or headings that end in a colon.
REMARK = re.compile(r"\b(?:I|[Aa]s an AI|Hope|[Pp]rompts?|[Ss]orry|Sure|[Ll]et me)\b|<\w+>|^Style\b|[:：]$")
MIN_OVERLAP = 0.5  # an answer with a smaller fraction of the prompt's words is off topic
# The instruction asks for only this fraction of the byte limit, since a language model cannot count its letters.
REQUESTED_LENGTH_FRACTION = 0.9


def make_instruction(prompt: str, *, before: Sequence[str], max_bytes: int) -> str:
    """Return the instruction to rewrite `prompt` in the style of the guide. The answer should fit into `max_bytes`.

    A long video has one prompt for each chunk. `before` lists the earlier prompts, which the new prompt must continue.
    """
    style = _style()
    language = find_language(prompt)
    line = _one_line(prompt)
    guide_characters = style["characters"]  # the style guide's own limit
    # Convert the byte limit to characters, at the prompt's own number of bytes per character.
    fitting_characters = REQUESTED_LENGTH_FRACTION * max_bytes * len(line) / max(len(line.encode()), 1)
    max_characters = min(guide_characters, int(fitting_characters))
    language_rule = style["language_unknown"] if language is None else style["language_known"].format(language=language.name)
    return (
        style["continue" if before else "enhance"]
        .strip()
        .format(
            rules="\n".join(f"- {rule.format(characters=max_characters)}" for rule in style["rules"]),
            language=language_rule,
            before="\n".join(f"{number}. {_one_line(text)}" for number, text in enumerate(before, start=1)),
            prompt=line,
            task=style["task"].strip(),
        )
    )


def as_plain_text(instruction: str) -> str:
    """Word the instruction for a model without chat template, as a text whose continuation is the answer."""
    return _style()["plain"].format(instruction=instruction)


def read_answer(answer: str, *, prompt: str) -> str:
    """Return the last line of an answer that has the guide's form, without markup; an empty string when there is none."""
    stripped = (text.strip(_MARKUP) for text in answer.splitlines())
    lines = [line for line in stripped if line and "<rest>" not in line]  # small models copy this placeholder from the instruction
    # Some models begin a new line after the style instead of writing a comma, so also try each line joined to the
    # next. The next line must be about the prompt, since other models write a remark there.
    joined = [f"{line.rstrip('.')}, {after}" if _is_about(prompt, after) else "" for line, after in pairwise(lines)]
    matches = (_form().fullmatch(line) or _form().fullmatch(both) for line, both in zip_longest(lines, joined, fillvalue=""))
    found = [match for match in matches if match]
    if not found:
        return ""
    label, style, rest = (part.strip(_MARKUP) for part in found[-1].groups())
    return f"{label}: {style}, {rest}" if style and rest else ""


def repair_answer(answer: str, *, prompt: str) -> str:
    """Extract the description from an answer that lacks the guide's form, as small models give. Return "" if there is none.

    If the description omits a word of the prompt, the prompt is put before it.
    """
    lines = (LABEL.sub("", line.strip(_MARKUP)) for line in answer.rpartition("</think>")[2].splitlines())
    sentences = (sentence.strip() for line in lines for sentence in SENTENCE.findall(line))
    own = {*REMARK.findall(prompt)}  # no remarks where the prompt has them: "World War I"
    text = " ".join(dict.fromkeys(sentence for sentence in sentences if sentence and {*REMARK.findall(sentence)} <= own))
    is_spaced = find_script(prompt) in SPACED_SCRIPTS
    wanted, written = (_beginnings(each) if is_spaced else set(filter(str.isalpha, each)) for each in (prompt, text))
    if not wanted or written <= wanted or len(wanted & written) < MIN_OVERLAP * len(wanted):
        return ""
    return text if wanted <= written else f"{_one_line(prompt).rstrip('.。')}. {text}"


def shorter_forms(enhanced: str) -> list[str]:
    """Return an enhanced prompt, then the same with ever fewer of its sentences."""
    return [enhanced[: sentence.end()].strip() for sentence in SENTENCE.finditer(enhanced)][::-1]


def _beginnings(text: str) -> set[str]:
    return {word[:STEM_LETTERS] for word in WORD.findall(text.casefold())}


def _is_about(prompt: str, line: str) -> bool:
    """Return whether a word of the line begins like one of the prompt. In other scripts than these it is taken for granted."""
    if find_script(prompt) not in SPACED_SCRIPTS:
        return True
    wanted = _beginnings(prompt)
    written = _beginnings(line)
    return not wanted or not wanted.isdisjoint(written)


def find_answer_error(enhanced: str, *, prompt: str, max_bytes: int) -> str | None:
    """Explain why an enhanced prompt cannot replace the original; None when it can."""
    if not enhanced:
        return f"it has no line of the form {_style()['form']}, nor anything else that adds to the prompt"
    if (size := len(enhanced.encode())) > max_bytes:
        return f"it has {size} bytes, and a prompt at most {max_bytes}"
    description = enhanced.partition(": ")[2] if _form().fullmatch(enhanced) else enhanced
    wanted, written = (find_language(text) for text in (prompt, description))
    if wanted is not None and wanted != written:
        return f"it is not in {wanted.name}, the prompt's language"
    if (script := find_script(prompt)) is not None and find_script(description) != script:
        return f"it is not in the prompt's script, {script}"
    return None


@cache
def _style() -> dict[str, Any]:
    return tomllib.loads((files("aiprod_components.models.text") / _FILE).read_text(encoding="utf-8"))


@cache
def _form() -> re.Pattern[str]:
    """Match label, style and rest, with the colons and commas of all scripts."""
    labels = "|".join(map(re.escape, _style()["labels"]))
    return re.compile(rf"({labels})[*_ ]*[:：]([^,，、]+)[,，、](.+)", re.IGNORECASE)


def _one_line(text: str) -> str:
    return " ".join(text.split())
