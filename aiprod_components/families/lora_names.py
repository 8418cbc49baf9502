"""Read what the name of a LoRA's file says, by whole words: downloaded files seldom say it anywhere else."""

import re
from collections.abc import Container
from pathlib import Path

WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+")
OTHER = {"high": "low", "low": "high"}
# What may follow `high` or `low` at the end of a name. Any other word makes it part of what the LoRA shows, as in low_angle.
TECHNICAL = {"lora", "model", "rank", "r", "v", "e", "epoch", "step", "steps", "fp", "bf", "wan", "t", "i", "a", "b"}
MOST_STEPS = 16  # that are few
FEW = "|".join(str(steps) for steps in range(1, MOST_STEPS + 1))
STEPS = re.compile(rf"(?<![a-z\d.])(?P<steps>{FEW})[ _-]?steps?(?![a-z\d])|cfg[_-]step[_-]distill")
CHECKPOINT = re.compile(r"(epoch|rank|dim)[ _-]?\d+|[ _-]steps?[ _-]\d+")  # these count the steps of training
DISTILLED_STEPS = 4  # of lightx2v's `cfg_step_distill`


def noise_in_name(file: Path) -> str:
    """Return `high` or `low` for a LoRA of one of Wan 2.2's two transformers, else `both`."""
    words = WORD.findall(re.sub("(?i)(high|low)(noise)", r"\1_\2", file.stem))
    for place, word in reversed(list(enumerate(words))):
        noise, rest = word.lower(), [later.lower() for later in words[place + 1 :] if not later.isdigit()]
        if noise in OTHER and (word.isupper() or rest[:1] == ["noise"] or TECHNICAL.issuperset(rest) or _has_partner(file, word)):
            return noise
    return "both"


def _has_partner(file: Path, word: str) -> bool:
    other = OTHER[word.lower()]
    return file.with_name(file.name.replace(word, other.title() if word.istitle() else other)).is_file()


def names_meant(name: str, *, known: Container[str]) -> list[str]:
    """Return the halves of the pair NAME_high_noise and NAME_low_noise that are there, unless a LoRA has the name itself."""
    halves = [half for noise in OTHER if (half := f"{name}_{noise}_noise") in known]
    return halves if halves and name not in known else [name]


def steps_in_name(file: Path) -> int | None:
    """Return in how few steps a LoRA samples, if its name says so, or for `high_noise_model` and its partner that of their folder."""
    name = f"{file.stem} {file.parent.name if file.stem.endswith('_noise_model') else ''}"
    found = STEPS.search(CHECKPOINT.sub("", name.lower()))
    return None if found is None else int(found["steps"] or DISTILLED_STEPS)
