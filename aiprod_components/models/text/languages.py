"""Detect the script and the language of a text, without a model: by the words and letters listed in `languages.toml`.

A text in a language that is not listed has a script and no language.
"""

import re
import tomllib
import unicodedata
from collections import Counter
from dataclasses import dataclass
from functools import cache
from importlib.resources import files

_FILE = "languages.toml"
_WORD = re.compile(r"[^\W\d_]+")  # a run of letters, in any script
# Maps the first word of a character's Unicode name to its script, where the two differ.
_SCRIPTS = {
    "CJK": "HAN",
    "HIRAGANA": "KANA",
    "KATAKANA": "KANA",
    "KATAKANA-HIRAGANA": "KANA",
    "HALFWIDTH": "KANA",
    "FULLWIDTH": "LATIN",
}
# Chinese characters and kana count as Japanese if more than this fraction of them is kana.
KANA_FRACTION = 0.1
# A text gets a score for each language: 1 point for each word or letter that is typical of the language.
# Languages that share the word or letter divide the point.
# The language counts as detected only if the score per word of the text reaches this value. A lower score may be chance,
# since related languages share short words.
EVIDENCE_PER_WORD = 0.2
FOREIGN_LETTER_SCORE = -2.0  # added to the score for each letter of the text that the language does not use


@dataclass(frozen=True)
class Language:
    """What distinguishes a language from others in its script; see `languages.toml`."""

    code: str
    name: str
    script: str
    words: frozenset[str]  # its frequent words
    letters: frozenset[str]  # its letters beyond a-z
    characters: frozenset[str]  # the Chinese characters that only this language uses
    assumed: bool  # whether a text in this script is taken to be in this language, unless there is evidence against it


def find_script(text: str) -> str | None:
    """Return the main script of a text (`LATIN`, `CYRILLIC`, `HAN`, `JAPANESE`, ...), or None without letters."""
    # Counted in bytes: a Chinese character says as much as several Latin letters, and takes three bytes.
    size: Counter[str] = Counter()
    for character in filter(str.isalpha, text):
        name = unicodedata.name(character, "UNKNOWN").split()[0]
        size[_SCRIPTS.get(name, name)] += len(character.encode())
    kana = size.pop("KANA", 0)
    if kana > KANA_FRACTION * (kana + size["HAN"]):
        size["JAPANESE"] = kana + size.pop("HAN", 0)
    return max(size, key=lambda script: size[script]) if any(size.values()) else None


def find_language(text: str) -> Language | None:
    """Return the language of a text, or None when it is not listed or the text is too short to tell."""
    script = find_script(text)
    rivals = [language for language in languages().values() if language.script == script]
    if not rivals:
        return None
    words = _WORD.findall(unicodedata.normalize("NFC", text).casefold())
    scores = {language.code: _score(words, language, rivals) for language in rivals}
    best, *others = sorted(rivals, key=lambda language: (-scores[language.code], not language.assumed))
    if best.assumed:
        return best if scores[best.code] >= 0 else None
    is_clear_winner = all(scores[other.code] < scores[best.code] for other in others)
    return best if is_clear_winner and scores[best.code] >= EVIDENCE_PER_WORD * len(words) else None


def _score(words: list[str], language: Language, rivals: list[Language]) -> float:
    """Sum the evidence for a language. Words and letters count less when rivals share them; letters it does not use count against it."""
    letters = [letter for word in words for letter in word if letter > "z"]
    score = 0.0
    score += sum(1 / sum(word in rival.words for rival in rivals) for word in words if word in language.words)
    score += sum(letter in language.characters for letter in letters)
    for letter in letters if language.letters else ():
        languages_with_letter = sum(letter in rival.letters for rival in rivals)
        if letter not in language.letters:
            score += FOREIGN_LETTER_SCORE
        elif languages_with_letter < len(rivals):  # a letter that all candidates have is no evidence
            score += 1 / languages_with_letter
    return score


@cache
def languages() -> dict[str, Language]:
    """Return the listed languages by code."""
    table = tomllib.loads((files("aiprod_components.models.text") / _FILE).read_text(encoding="utf-8"))
    return {
        code: Language(
            code,
            entry["name"],
            entry["script"],
            words=frozenset(entry.get("words", "").split()),
            letters=frozenset(entry.get("letters", "")),
            characters=frozenset(_only(table, code)),
            assumed=entry.get("assumed", False),
        )
        for code, entry in table.items()
    }


def _only(table: dict[str, dict[str, str]], code: str) -> set[str]:
    """Return the characters that only this language lists."""
    others = {character for other, entry in table.items() if other != code for character in entry.get("characters", "")}
    return set(table[code].get("characters", "")) - others - {"\n"}
