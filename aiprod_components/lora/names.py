"""Infer a LoRA's properties from the words in its file name, since downloaded files seldom have metadata.

A name may say whether the LoRA is distilled, and for how many steps. It may also say which of Wan 2.2's two transformers
the LoRA is for: the one for high noise, or the one for low noise. A word that says so is called a "mark", such as `high`
or `ln` (low noise). LoRAs for Wan 2.2 often come in pairs, one for each transformer.
"""

import re
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

Words = tuple[str, ...]

# Splits a name at separators, digits and camelCase; each character of another script is a word.
WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+|[^\W\d_A-Za-z]")
# These are always one word, in any letter case. Otherwise "LoRA" would be split into the mark "Lo" and "RA".
UNSPLIT_WORDS = re.compile(r"(?i)noise|lo(ra|kr|ha|con)")
CHINESE_MARKS = str.maketrans({"高": "_hi_", "低": "_lo_", "噪": "_noise_"})  # translates Chinese "high", "low" and "noise"
OPPOSITE_NOISE = {"high": "low", "low": "high"}
NOISE_RANGE_BY_MARK = {**dict.fromkeys(("high", "hi", "hn", "h"), "high"), **dict.fromkeys(("low", "lo", "ln", "l"), "low")}
TRAILING_MARK = re.compile(r"(.*?)(high|low|hi|lo)")  # a mark at the end of a longer word, as in "stylehigh"
# Technical words that may follow a mark at the end of a name. If any other word follows, `high` or `low` is taken to
# describe the subject, as in low_angle. The single letters come from words such as r64, v2, e10, t2v, i2v and A14B.
TECHNICAL_WORDS = {"lora", "model", "rank", "r", "v", "e", "epoch", "step", "steps", "fp", "bf", "wan", "t", "i", "a", "b"}
# A word of at most this many letters does not name a LoRA's subject. It only tells files apart, as in style_a and style_b.
MAX_VARIANT_LETTERS = 2
MAX_STEPS = 16  # max step count that a few-step LoRA's name can state
STEP_COUNTS = "|".join(str(steps) for steps in range(1, MAX_STEPS + 1))
# Matches a step count in a name, such as "4steps". It also matches `cfg_step_distill`, which the project lightx2v
# puts into the names of its four-step LoRAs.
STEPS = re.compile(rf"(?<![a-z\d.])(?P<steps>{STEP_COUNTS})[ _-]?steps?(?![a-z\d])|cfg[_-]step[_-]distill")
# Methods and authors of few-step LoRAs. A step count in a name is trusted only together with one of these, since
# alone it may name a dance, as in texas_2_step.
FEW_STEP_METHODS = re.compile(
    r"distil(?!ler)|lightning|lightx2v|seko|turbo|causvid|accvid|fusionx|self.?forcing|fast.?(wan|video|h3)|schnell"
    r"|(?<![a-z])(hyper|flash|acc|lcm|pcm|tcd|tdm|rcm|dmd)(?![a-z])"
)
# Matches numbers that describe training, such as "epoch_8", "rank16" or "_step_500". They are removed before `STEPS` is searched.
TRAINING_NUMBERS = re.compile(r"(epoch|rank|dim)[ _-]?\d+|[ _-]steps?[ _-]\d+")
DISTILLED_STEPS = 4  # the step count of a name in which `STEPS` matches `cfg_step_distill`
# The kinds of LoRA that are for stage 1 only, with the pattern of their names. Stage 2 needs no distilled LoRA, because
# it is distilled already. It needs no in-context LoRA, because it sees no reference video.
# The first pattern matches "distil", except in "undistilled", "dedistilled", "non-distilled" and "distiller".
STAGE_1_KINDS = {"distilled": re.compile(r"(?<!un)(?<!de)(?<!non.)distil(?!ler)"), "in-context": re.compile(r"(?<![a-z])ic[ _-]?lora")}


@dataclass(frozen=True)
class NoiseRangeGuess:
    """Says which transformer a LoRA is for, judged by its name. `noise` is "high", "low" or "both".

    Some marks are ambiguous, such as the `h` in style_h. Such a mark counts only if another name has the opposite mark,
    such as style_l. `partner` is then that other name.
    """

    noise: str = "both"
    partner: str | None = None


@dataclass(frozen=True)
class _Mark:
    """Describes a word in a name that may indicate a transformer.

    Two names are a pair if they have opposite marks with equal `rest` and `before`. Comparing `before` keeps two
    versions of HIGH_low_angle from being taken for a pair.
    """

    noise: str
    rest: Words  # the name's other words, without marks, numbers and technical words
    before: int  # number of marks before this one
    is_clear: bool  # the word indicates the transformer even without a partner


@lru_cache(maxsize=16)  # every request calls this
def guess_noise_ranges(names: frozenset[str]) -> Mapping[str, NoiseRangeGuess]:
    """Guess for each name which of Wan 2.2's two transformers its LoRA is for."""
    marks = {name: [*_marks(name)] for name in sorted(names)}
    owners = dict[tuple[str, Words, int], list[str]]()
    for name, own in marks.items():
        for mark in own:
            owners.setdefault((mark.noise, mark.rest, mark.before), []).append(name)

    def guess(name: str) -> NoiseRangeGuess:
        for mark in marks[name]:
            if mark.is_clear:
                return NoiseRangeGuess(mark.noise)
            opposite = owners.get((OPPOSITE_NOISE[mark.noise], mark.rest, mark.before), ())
            if partner := next((other for other in opposite if other != name), None):
                return NoiseRangeGuess(mark.noise, partner)
        return NoiseRangeGuess()

    return {name: guess(name) for name in names}


def _marks(name: str) -> Iterator[_Mark]:
    """Yield the marks of a name, those before `noise` first, and of the others the last one first."""
    written = _words(name)
    words = tuple(word.lower() for word in written)
    for index in sorted(range(len(words)), key=lambda index: (words[index + 1 : index + 2] == ("noise",), index), reverse=True):
        glued = TRAILING_MARK.fullmatch(words[index])
        start, mark = glued.groups() if glued else ("", words[index])
        if mark not in NOISE_RANGE_BY_MARK:
            continue
        later = [each for each in words[index + 1 :] if each.isascii() and not each.isdigit()]
        is_last = index == len(words) - 1 and TECHNICAL_WORDS.isdisjoint(words)  # of an ordinary name, such as sky_high
        stands_out = mark in OPPOSITE_NOISE and (written[index].isupper() or (TECHNICAL_WORDS.issuperset(later) and not is_last))
        is_clear = not start and (stands_out or later[:1] == ["noise"])
        rest = (each for each in (*words[:index], start, *words[index + 1 :]) if each not in NOISE_RANGE_BY_MARK)
        before = sum(each in NOISE_RANGE_BY_MARK for each in words[:index])
        yield _Mark(NOISE_RANGE_BY_MARK[mark], tuple(filter(_is_telling, rest)), before, is_clear)


def look_like_a_pair(one: str, other: str) -> bool:
    """Return whether two names differ only in numbers and letters, or have opposite marks and a word in common."""
    words = [{word.lower() for word in _words(name)} for name in (one, other)]
    first, second = ({word for word in each if _is_subject(word)} for each in words)
    noises = [{NOISE_RANGE_BY_MARK[word] for word in each if word in NOISE_RANGE_BY_MARK} for each in words]
    are_opposite = any(OPPOSITE_NOISE[noise] in noises[1] for noise in noises[0])
    return bool(first & second) and (first == second or are_opposite)


def _words(name: str) -> list[str]:
    return WORD.findall(UNSPLIT_WORDS.sub(lambda found: f"_{found[0].lower()}_", name.translate(CHINESE_MARKS)))


def _is_telling(word: str) -> bool:
    """Return whether both halves of a pair must have this word. They are often of different epochs or versions."""
    return word not in ("", "noise", *TECHNICAL_WORDS) and not word.isdigit()


def _is_subject(word: str) -> bool:
    return _is_telling(word) and word not in NOISE_RANGE_BY_MARK and (len(word) > MAX_VARIANT_LETTERS or not word.isascii())


def stage_1_kind(file: Path) -> str | None:
    """Return `distilled` or `in-context` if a LoRA's name says that it is such a one."""
    named = next((kind for kind, pattern in STAGE_1_KINDS.items() if pattern.search(file.stem.lower())), None)
    return named or (None if steps_in_name(file) is None else "distilled")


def expand_pair_name(name: str, *, known: Container[str]) -> list[str]:
    """Return the halves of the pair NAME_high_noise and NAME_low_noise that are there, unless a LoRA has the name itself."""
    halves = [half for noise in OPPOSITE_NOISE if (half := f"{name}_{noise}_noise") in known]
    return halves if halves and name not in known else [name]


def steps_in_name(file: Path) -> int | None:
    """Return the step count in a LoRA's name, if the name also has a few-step method or author."""
    return possible_steps(file) if FEW_STEP_METHODS.search(_full_name(file)) else None


def possible_steps(file: Path) -> int | None:
    """Return a small step count in a LoRA's name, whatever it means."""
    found = STEPS.search(TRAINING_NUMBERS.sub("", _full_name(file)))
    return None if found is None else int(found["steps"] or DISTILLED_STEPS)


def _full_name(file: Path) -> str:
    """Return a LoRA's name, and for `high_noise_model` and its partner also that of their folder."""
    return f"{file.stem} {file.parent.name if file.stem.endswith('_noise_model') else ''}".lower()
