"""Parse a prompt for the miniature demo model: detect its language, and find the shapes, colours and patterns that it names.

The words come from the files in `lexicon/`, one per language. This module does not import torch.
"""

import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from aiprod_components.miniature.vocabulary import PLACEHOLDER_MARK, STOP_WORDS, UNSPACED, fold_word, lexicons, texts_in, vocabularies
from aiprod_components.models.text.languages import find_language
from aiprod_components.words import WORDS

# If no lexicon knows all words of a prompt, the language with the highest score is chosen. A language loses one point
# for each letter of the words that its lexicon lacks. That alone is unreliable, because short words occur in many
# languages by chance. So these points are added to the score:
DETECTED_BONUS = 6  # for the language that `find_language` detects
ENGLISH_BONUS = 4  # for English
FOREIGN_LETTER_SCORE = -2  # for each letter outside the language's alphabet
# A slot is a kind of attribute that a prompt can name. A lexicon lists phrases for each slot. If a phrase is listed in
# two slots, the later slot wins.
# Slots such as "background" and "motion" are included to prevent misreadings. Without them, the background "dark blue"
# would be read as an object's colour, and the motion "in a circle" as an object's shape.
SLOTS = ("camera", "motion", "relation", "background", "pattern", "colour", "shape")


@dataclass(frozen=True)
class ParsedPrompt:
    """A parsed prompt: its language, and the (slot, value) pairs that it names, in order."""

    language: str
    named: tuple[tuple[str, str], ...]

    def values(self, slot: str) -> list[str]:
        return [value for name, value in self.named if name == slot]

    @property
    def has_several_objects(self) -> bool:
        """Whether the prompt asks for more than one shape or colour.

        The same shape named twice counts only with a relation, such as "above".
        """
        shapes = self.values("shape")
        colours = self.values("colour")
        has_related_shapes = len(shapes) > 1 and bool(self.values("relation"))
        return len(set(shapes)) > 1 or len(set(colours)) > 1 or has_related_shapes


def read_prompt(prompt: str) -> ParsedPrompt:
    """Find the lexicon's phrases in a prompt, taking the longest match at each position."""
    language = language_of(prompt)
    phrases = _phrases(language)
    tokens = _tokens(prompt, language)
    longest = max(map(len, phrases))
    named = list[tuple[str, str]]()
    position = 0
    while position < len(tokens):
        candidates = (tokens[position : position + size] for size in range(longest, 0, -1))
        phrase = next((candidate for candidate in candidates if candidate in phrases), ())
        # A word that is no phrase may still be a colour with another grammatical ending.
        named += phrases.get(phrase) or _colour_stems(language).get(tokens[position][:-1], ())
        position += len(phrase) or 1
    return ParsedPrompt(language, tuple(named))


def language_of(prompt: str) -> str:
    """Return the language whose lexicon fits a prompt best, even if the miniature does not understand the prompt."""
    text = unicodedata.normalize("NFC", prompt)
    unspaced_runs = list(UNSPACED.finditer(text))
    words = [fold_word(word) for word in WORDS.findall(UNSPACED.sub(" ", text)) if len(word) > 1]
    detected, letters = find_language(text), _letters(text)
    bonuses = {"en": ENGLISH_BONUS} | ({} if detected is None else {detected.code: DETECTED_BONUS})
    foreign = {word for word in words if not vocabularies()["en"].has(word)}
    unknown = dict[str, int]()
    for language in dict.fromkeys((*STOP_WORDS, *lexicons())):  # the most spoken ones first
        known = vocabularies()[language]
        if not letters and language not in bonuses and foreign and not unspaced_runs and not any(map(known.has, foreign)):
            continue  # it knows no word that English lacks
        parts = [*(word for word in words if not known.has(word)), *(part for run in unspaced_runs for _, part in known.rest(run))]
        # Among a hundred lexicons some have an English word by chance: "a bird", "a cat playing piano".
        may_be_english = not letters and language not in bonuses and (parts or text.casefold().startswith("a "))
        if may_be_english and len(own := foreign.difference(parts)) < 2 and not any(_names_thing(word, language) for word in own):
            continue
        if not parts:
            return language
        unknown[language] = sum(map(len, parts))
    return max(unknown, key=lambda each: bonuses.get(each, 0) - unknown[each] + FOREIGN_LETTER_SCORE * len(letters - _alphabet(each)))


def _names_thing(word: str, language: str) -> bool:
    return len(word) > 3 and any(slot in ("shape", "colour") for slot, _ in _phrases(language).get((word,), ()))


def patterns_in(language: str) -> list[str]:
    """Return the plainest word of a language for each pattern."""
    table = lexicons()[language]
    return [
        " ".join(next(texts_in(word, table.get("paradigms", {}))).replace(PLACEHOLDER_MARK, "").split())
        for word in table["pattern"].values()
    ]


@cache
def _phrases(language: str) -> dict[tuple[str, ...], tuple[tuple[str, str], ...]]:
    """Return the tokens of each phrase with what it names."""
    table = lexicons()[language]
    phrases: dict[tuple[str, ...], tuple[tuple[str, str], ...]] = {
        tokens: ((slot, value),)
        for slot in SLOTS
        for value, word in table[slot].items()
        for text in texts_in(word, table.get("paradigms", {}))
        for part in text.split(PLACEHOLDER_MARK)
        if (tokens := _tokens(part, language))
    }
    if language == "en":  # which has a plural for all shapes, though "crosses" is rather a verb
        plural = {tokens: named for tokens, named in phrases.items() if named[0][0] == "shape" and not tokens[-1].endswith("s")}
        phrases |= {(*tokens[:-1], f"{tokens[-1]}s"): (*named, ("shape", "more")) for tokens, named in plural.items()}
        of_things = {tokens: named for tokens, named in phrases.items() if named[0][0] in ("colour", "shape")}
        of_things |= {_tokens(size, language): () for size in texts_in(table["size"], {})}
        phrases |= {("another", *tokens): (*named, ("relation", "another")) for tokens, named in of_things.items()}
    return phrases


@cache
def _colour_stems(language: str) -> dict[str, tuple[tuple[str, str], ...]]:
    """Return colours without their last letter, which is another before a ground than before a shape: "auf weißem Hintergrund"."""
    words = {tokens[0]: named for tokens, named in _phrases(language).items() if len(tokens) == 1 and named[0][0] == "colour"}
    table = lexicons()[language]
    sizes = {
        fold_word(text)[:-1] for text in texts_in(table["size"], table.get("paradigms", {}))
    }  # Danish "lille" is small, "lilla" purple
    return {word[:-1]: named for word, named in words.items() if len(word) > 4 and word[:-1] not in sizes and language != "en"}


def _tokens(text: str, language: str) -> tuple[str, ...]:
    """Split a text into words without what is joined to them, and unspaced writing into characters."""

    def split() -> Iterator[str]:
        for word in WORDS.findall(UNSPACED.sub(lambda run: f" {' '.join(run[0])} ", unicodedata.normalize("NFC", text))):
            yield from vocabularies()[language].parts(fold_word(word)) or (fold_word(word),)

    return tuple(filter(None, split()))


@cache
def _alphabet(language: str) -> frozenset[str]:
    table = lexicons()[language]
    return _letters(" ".join(texts_in(table, table.get("paradigms", {}))))


def _letters(text: str) -> frozenset[str]:
    """Return the letters and accents of a text that English lacks."""
    return frozenset(letter for word in WORDS.findall(unicodedata.normalize("NFD", text.casefold())) for letter in word if letter > "z")
