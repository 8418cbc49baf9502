"""Find filming terms in a prompt ("dolly zoom", "golden hour"), and return each with its id.

Each id selects a row of a learned embedding table. The text encoder adds that row to the tokens that spell the term.
The terms and their ids are listed in `video_vocabulary.toml`.
"""

import re
import tomllib
from dataclasses import dataclass
from functools import cache
from importlib.resources import files

NUM_TERMS = 500
# The ids of each topic. A topic is called a "band", and has one table in the TOML file.
BANDS: dict[str, range] = {
    "camera": range(100),
    "lighting": range(100, 200),
    "motion": range(200, 300),
    "style": range(300, 400),
    "colour": range(400, 500),
}
_FILE = "video_vocabulary.toml"
_WORD = re.compile(r"[^\W_]+")  # an underscore separates words
_JOINT = re.compile(r"[\s_-]+")  # what joins the words of a term; all of these count as one space


@dataclass(frozen=True)
class TermMatch:
    """A term that was found in a text: `text[start:end]` spells it, and `term` is its id."""

    start: int
    end: int
    term: int


def match_terms(text: str) -> list[TermMatch]:
    """Return the terms in a text from left to right.

    Where terms overlap, the longest wins. Among equally long terms, the leftmost wins.
    """
    ids, first_words, max_words = _index()  # each term's id, the words that begin a term, and the most words in a term
    words = [word.span() for word in _WORD.finditer(text)]
    found: list[TermMatch] = []
    for number, (start, end) in enumerate(words):
        if text[start:end].casefold() not in first_words:
            continue
        for _, stop in reversed(words[number : number + max_words]):
            if (term := ids.get(_key(text[start:stop]))) is not None:
                found.append(TermMatch(start, stop, term))
    taken: list[TermMatch] = []
    # `start - end` is the negative length, so the longest matches come first.
    for match in sorted(found, key=lambda match: (match.start - match.end, match.start)):
        if all(match.end <= other.start or other.end <= match.start for other in taken):
            taken.append(match)
    return sorted(taken, key=lambda match: match.start)


@cache
def terms() -> tuple[tuple[str, ...], ...]:
    """Return the aliases of every term by id. Raises ValueError when the file misses an id or lists an alias twice."""
    bands = tomllib.loads((files("aiprod_components.models.text") / _FILE).read_text(encoding="utf-8"))
    if tuple(bands) != tuple(BANDS):
        raise ValueError(f"{_FILE}: the bands must be {', '.join(BANDS)}, got {', '.join(bands)}")
    for band, ids in BANDS.items():
        if wrong := set(bands[band]) ^ {str(term) for term in ids}:
            raise ValueError(f"{_FILE}: {band}: ids missing or outside the band: {', '.join(sorted(wrong))}")
    table = tuple(tuple(bands[band][str(term)]) for band, ids in BANDS.items() for term in ids)
    owners: dict[str, int] = {}
    for term, aliases in enumerate(table):
        for alias in aliases:
            if _key(alias) in owners:
                raise ValueError(f"{_FILE}: {alias!r} is listed under {owners[_key(alias)]} and again under {term}")
            owners[_key(alias)] = term
    return table


@cache
def _index() -> tuple[dict[str, int], frozenset[str], int]:
    """Index the aliases: ids by alias, the words that an alias can start with, and the word count of the longest."""
    ids = {_key(alias): term for term, aliases in enumerate(terms()) for alias in aliases}
    words = [_WORD.findall(key) for key in ids]
    return ids, frozenset(found[0] for found in words), max(map(len, words))


def _key(text: str) -> str:
    return _JOINT.sub(" ", text.casefold())
