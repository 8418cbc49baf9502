"""Handle the ids and names that people type and read.

- `find_id` resolves an abbreviated id.
- `find_flaw` and `find_look_alikes` detect names of tenants and end users that a reader could mistake for others.
- `show_name` formats such a name in bash's $'...' quotes, which make odd characters visible and can be pasted into a command.
"""

import re
import unicodedata
from collections.abc import Iterable
from itertools import islice

from aiprod_components.errors import InvalidRequestError, shown

LAST = "last"  # a user can type this word instead of an id, to mean the most recent id
# Invisible letters and marks: those of Unicode's Default_Ignorable_Code_Point.
INVISIBLE = re.compile("[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]")
ACCENTS = re.compile("[\u0300-\u036f]")  # combining accents
# Maps Cyrillic, Greek and rare Latin letters to the common Latin letters that they look like. Names are compared in lower
# case, so a pair is also listed if only its capitals look alike: the Greek "η" maps to "h", since its capital looks like "H".
HOMOGLYPHS = str.maketrans(
    "авекмнорстухіјѕԁһԛԝӏ" + "αβεζηικμνορτυχ" + "ıɑɡ",
    "abekmhopctyxijsdhqwl" + "abezhikmnoptyx" + "iag",
)
# How `show_name` writes these characters inside bash's $'...' quotes.
BASH_ESCAPES = {"\t": r"\t", "\n": r"\n", "\r": r"\r", "'": r"\'", "\\": r"\\"}


def id_prefix_of(typed: str, *, kind: str) -> str | None:
    """Return the id prefix that a user has typed, such as "video_12ab" for "12ab" and the `kind` "video".

    Returns None if nothing follows "video_". That happens if a script passes "video_$ID" and the variable is not set.
    Such a prefix would match any video.
    """
    # Trailing dots are dropped, so that an id can be pasted in a shortened form, such as "12ab…".
    digits = typed.strip().lower().removeprefix(f"{kind}_").rstrip("….")
    return f"{kind}_{digits}" if digits else None


def find_id(typed: str, ids: Iterable[str], *, kind: str) -> str | None:
    """Return the id that starts with the `typed` text, or None. For "last", return the first of `ids`, so pass the newest first.

    Raises InvalidRequestError if several ids match.
    """
    if typed == LAST:
        return next(iter(ids), None)
    if (beginning := id_prefix_of(typed, kind=kind)) is None:
        return None
    found = list(islice((each for each in ids if each.startswith(beginning)), 2))  # two matches show that the text is ambiguous
    if len(found) == 2:
        printable = shown(typed)[1:-1]  # `shown` escapes and shortens the text; the slice drops the quotes that it adds
        message = f"{printable} begins several ids, such as {' and '.join(found)}; type more of it"
        raise InvalidRequestError(message, field=kind)
    return found[0] if found else None


def find_flaw(name: str) -> str | None:
    """Return why a reader could mistake this name for another, such as an invisible character in it. Return None if it is fine."""
    odd = next((each for each in name if not _is_plain(each)), None)
    if odd is not None:
        return f"has the character U+{ord(odd):04X}"
    if name != " ".join(name.split()):
        return "has a space at an end, or two in a row"
    if name.startswith("$"):  # would look like the quoted output of `show_name`
        return "begins with $"
    if not unicodedata.is_normalized("NFC", name):
        return "is not in Unicode's usual form (NFC)"
    cased = (each for each in unicodedata.normalize("NFKC", name) if each.lower() != each.upper())
    if len(alphabets := {unicodedata.name(each).split()[0].title() for each in cased}) > 1:
        return f"mixes {' and '.join(sorted(alphabets))} letters"
    return None


def show_name(name: str) -> str:
    """Return a name as it is, or a flawed one with escapes, in the quotes from which bash reads it back."""
    if find_flaw(name) is None:
        return name
    return "$'" + "".join(map(_escape, name)).replace("  ", r" \x20") + "'"


def find_look_alikes(name: str, known: Iterable[str]) -> list[str]:
    """Return the other names that differ only in case, accents, spaces, invisible characters or twin letters."""
    outline = _outline(name)
    return sorted({other for other in known if other != name and _outline(other) == outline})


def suggest_name(name: str, known: Iterable[str]) -> str | None:
    """Return a "did you mean" question if a known name looks alike, else None."""
    alike = find_look_alikes(name, known)
    return f"did you mean {' or '.join(map(show_name, alike[:3]))}?" if alike else None


def _is_plain(character: str) -> bool:
    if character.isascii():
        return character.isprintable()
    return unicodedata.category(character)[0] in "LMN" and not INVISIBLE.match(character)


def _escape(character: str) -> str:
    if character in BASH_ESCAPES:
        return BASH_ESCAPES[character]
    code = ord(character)
    if character.isascii():
        return character if character.isprintable() else rf"\x{code:02x}"
    return rf"\u{code:04x}" if code <= 0xFFFF else rf"\U{code:08x}"


def _outline(name: str) -> str:
    """Reduce a name to a form that is equal for all names that look alike."""
    folded = ACCENTS.sub("", unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", name).casefold()))
    return "".join(each for each in folded if _is_plain(each) and each != " ").translate(HOMOGLYPHS)
