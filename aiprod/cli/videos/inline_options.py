"""Split a prompt that contains another tool's inline settings, such as `--w 832`, into plain text and request fields.

Only unambiguous settings are accepted. Anything else that looks like a setting is
refused, since the model would read it as words.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from aiprod.cli.videos.batch_columns import COLUMN_FIELDS, IMAGE_ENDING, MEDIUM_ENDING, field_of, read_cell
from aiprod_components.errors import InvalidRequestError, shown

Setting = tuple[str, Any]  # a field and its value

# The request field for each short option of the training tools musubi-tuner and sd-scripts.
SHORT_OPTIONS = {
    "w": "width",
    "h": "height",
    "f": "num_frames",
    "d": "seed",
    "s": "num_inference_steps",
    "g": "guidance_scale",
    "l": "guidance_scale",
    "fs": "flow_shift",
    "n": "negative_prompt",
    "i": "input_reference",
}
# In Midjourney, `--s` and `--w` mean `stylize` and `weird`. So they are accepted only beside another of the SHORT_OPTIONS.
AMBIGUOUS_LETTERS = {"s", "w"}
NUMBER = re.compile(r"\d+(\.\d+)?")
ANY_TEXT = re.compile(r".*", re.DOTALL)
# The fields that an inline option may set, each with the pattern of its value.
VALUE_PATTERNS = {
    **dict.fromkeys(("width", "height", "num_frames", "seed", "num_inference_steps"), re.compile(r"\d+")),
    **dict.fromkeys(("seconds", "fps", "guidance_scale", "flow_shift"), NUMBER),
    **dict.fromkeys(("prompt", "negative_prompt"), ANY_TEXT),
    "size": re.compile(r"\d+x\d+"),
    "input_reference": re.compile(rf"https?://\S+|.+{IMAGE_ENDING}", re.IGNORECASE),
}
# Matches `--name` at the start of the text, or after whitespace, a comma or a semicolon. The name may not end in a hyphen.
# A value in quotes is matched too, as in `--n "dull --flat"`, so that its hyphens do not start another option.
OPTION = re.compile(r"""(?<![^\s,;])--(?P<name>[A-Za-z][\w-]*+)(?<!-)(?:[\s=]+(?P<quoted>"[^"]*"|'[^']*')(?!\S)|(?![^\s=]))""")
# Two hyphens can also be a dash in a sentence. A `--word` is prose if the text after it matches PHRASE_BETWEEN_DASHES or TWO_WORDS.
PHRASE_BETWEEN_DASHES = re.compile(r"[^-\d]{0,200}[^\W\d]--(?!\w)")  # words up to closing dashes, as in "the sea --calm and blue-- at dawn"
TWO_WORDS = re.compile(r"\s+[^\W\d_]+,?\s+[^\W\d_]")  # two more words, where an option would have one value
# TWO_WORDS is not applied to these options, since their values may be several words.
MULTI_WORD_OPTIONS = {"n", "i", "no", "neg", "style", *COLUMN_FIELDS}
LORA = re.compile(r"<lora:([^:<>]+)(?::(-?\d*\.?\d+))?>", re.IGNORECASE)  # <lora:NAME> or <lora:NAME:SCALE>
IMAGE_MARK = "@@"  # separates a prompt from its first frame: "a cat@@cat.png"
# Text that looks like a setting, and is still in the prompt after the accepted settings were removed. Such a prompt is refused.
UNSUPPORTED_SETTING = re.compile(
    "|".join(
        (
            r"<(lora|lyco|hypernet):[^<>]*>?",  # an unparsed LoRA or hypernetwork tag
            r"(?<=[^\s@])\s?@@\s?[^\s@]+",  # IMAGE_MARK without an image after it
            # An option with one dash (Pika, InvokeAI), with a word processor's long dash, or with two dashes but no space before them.
            r"((?<!\S)[-–]|--|—)([a-z]|ar|gs|fs|fps|seed|steps|motion) ?\d[\d:.]*+(?=\s+[-–—]+[a-z]|\s*$)",
            r"\bnegative[ _]prompt\s*[:=]",
            r"\b(seed|cfg|cfg[ _]scale)\s*[:=]\s*\d+|\bsteps(=\d+|: \d+,)",
            r"(?<=[\w.])::-?\d[\d.]*",  # Midjourney's weights
            r'\{\s*"(reference_path|mask_strategy)"',  # Open-Sora's settings
            r"^https?://\S+",
            rf"[|;,\t][^|;,\t]*{MEDIUM_ENDING}\s*$",  # a table's row whose last cell is a media file
        )
    ),
    re.IGNORECASE,
)


@dataclass(frozen=True)
class _Option:
    name: str
    value: str

    def __str__(self) -> str:
        return f"--{self.name} {self.value}".strip()


def split_prompt(written: str) -> tuple[str, list[Setting]]:
    """Return the prompt without its inline settings, and the list of those settings. Raises InvalidRequestError."""
    if _is_structured(written):
        return written, []
    text, options = _split_options(written)
    settings = list(_read_options(options))
    if named := [value for field, value in settings if field == "prompt"]:
        if text or named[1:]:
            raise _refusal(f"--prompt {named[-1]}")
        text = named[0]
        settings.remove(("prompt", text))
    before, mark, image = text.rpartition(IMAGE_MARK)
    if mark and VALUE_PATTERNS["input_reference"].fullmatch(image.strip()):
        text = before.strip()
        settings.append(("input_reference", image.strip()))
    if loras := [{"name": name.strip(), "scale": float(scale or 1)} for name, scale in LORA.findall(text)]:
        text = " ".join(LORA.sub(" ", text).split()).strip(", ")
        settings.append(("loras", loras))
    if found := UNSUPPORTED_SETTING.search(text):
        raise _refusal(found[0].strip())
    if settings and not text:
        raise InvalidRequestError("has settings, but no prompt; write them on their prompt's line")
    return text, settings


def _is_structured(prompt: str) -> bool:
    """Return whether a prompt is written as JSON, as some models are trained to read it."""
    return re.match(r'\s*\{\s*"', prompt) is not None


def _split_options(written: str) -> tuple[str, list[_Option]]:
    """Return the text in front of the first option, and the options."""
    found = [each for each in OPTION.finditer(written) if not _is_prose(each)]
    if not found:
        return written, []
    options: list[_Option] = []
    ends = [*(each.start() for each in found[1:]), len(written)]
    for each, end in zip(found, ends, strict=True):
        value = written[each.end("name") : end].strip().removeprefix("=").strip()
        options.append(_Option(each["name"], value[1:-1] if value == each["quoted"] else value))
    return written[: found[0].start()].strip().rstrip(",;"), options


def _is_prose(found: re.Match[str]) -> bool:
    """Return whether two hyphens stand for a dash in a sentence."""
    name = found["name"]
    if PHRASE_BETWEEN_DASHES.match(found.string, found.end("name")):
        return True
    return name.isalpha() and field_of(name) not in MULTI_WORD_OPTIONS and TWO_WORDS.match(found.string, found.end("name")) is not None


def _read_options(options: list[_Option]) -> Iterator[Setting]:
    letters = {option.name for option in options} & SHORT_OPTIONS.keys()
    for option in options:
        field = SHORT_OPTIONS.get(option.name) or field_of(option.name)
        is_ambiguous = option.name in letters and letters <= AMBIGUOUS_LETTERS
        if is_ambiguous or field not in VALUE_PATTERNS or not VALUE_PATTERNS[field].fullmatch(option.value):
            raise _refusal(str(option))
        yield read_cell(field, option.value)


def _refusal(setting: str) -> InvalidRequestError:
    way_out = "remove it, or give it as a column or an option; if it is text, add --plain-prompts"
    return InvalidRequestError(f"has {shown(setting)} in its prompt, which looks like another tool's setting; {way_out}")
