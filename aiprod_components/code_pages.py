"""texts with bytes that are not UTF-8, kept as Python's place holders -> their code page -> the texts as they were meant

Windows saves texts, and zip files their names, in the code page of the user's language. A wrong guess would be trained, so the code
page is guessed only where that is safe.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress

WESTERN, HEBREW = "cp1252", "cp1255"
# The code pages that are read -> what people call them.
NAMES = {f"cp{number}": f"Windows-{number}" for number in range(1250, 1258)} | {
    "cp866": "DOS-866",
    "gb18030": "GBK",
    "cp950": "Big5",
    "cp932": "Shift-JIS",
    "euc_jp": "EUC-JP",
    "cp949": "EUC-KR",
}
# Texts in other code pages are often taken for these. They take part in a guess so that they are not taken for one of the above.
UNSURE = ("cp874", "koi8_r")
# Latin code pages differ in a few letters only -> the letters beyond ASCII of each of their languages.
ALPHABETS = {
    WESTERN: "àâæçéèêëîïôœùûüÿ äöüßé áéíñóúü áàâãçéêíóôõú àèéìíòóù àçéèíïòóúü åæøé åäöéšž áæðéíóöúýþ äõöüšž",
    "cp1250": "ąćęłńóśźż áčďéěíňóřšťúůýž áäčďéíĺľňóôŕšťúýž áéíóöőúüű čćđšž ăâîşţ",
    "cp1254": "âçğıİîöşûü",
    "cp1257": "ąčęėįšųūž āčēģīķļņšūž",
}
LEAST_LETTERS, LEAST_SHARE = 3, 0.02  # different letters beyond ASCII, and their share of a text: less may be foreign words in English
MOST = 0.97  # of the letters are a language's own; the others are of foreign names
OF_DOS = ("cp437", "cp850")  # in which zip files have Western names
ENOUGH = 60  # bytes beyond ASCII, a few sentences: fewer do not tell scripts apart
UNDECODED = re.compile("[\udc80-\udcff]")
DECODED = re.compile("[^\0-\x7f\udc80-\udcff]")
# What other code pages look like in Windows-1252: rows of accents, rare signs, and signs or capitals inside of words.
NOT_WESTERN = re.compile(
    r"[¡-ÿ]{3}|[‚ƒ†‡ˆ‰˜¤¦¨¬¯¸þÞ]|[a-zß-ÿ][À-ÖØ-ÞŠŒŽŸ¡¿„]|(?<![A-Za-z])[À-ÿ]{2}(?![A-Za-z])"
    r"|(?![lL]·[lL])[^\W\d][¡-¬®-³µ-¿][^\W\d]"  # but for Catalan's l·l
)
OTHER_LATIN = re.compile(r"[ýð¹]|[ìù³]\w")  # frequent letters of Czech, Polish and Turkish, which otherwise look Western
LETTER = re.compile(r"[^\W\0-\x7fªº]|(?<=\w)[¡-´¶-¿](?=\w)")  # or a sign where only a letter can stand
HEBREW_LETTER = re.compile(r"(?![ךםןףץ]\w)[א-ת]")  # five of them end words only
NOT_UTF8 = "is not in UTF-8; save it as UTF-8"


def guess_code_page(texts: Iterable[str]) -> str | None:
    """Return the code page of those texts that are not UTF-8, judged together. None: they do not tell."""
    old = list(dict.fromkeys(filter(_is_old, texts)))
    data = _as_bytes("\n".join(old))
    likely = _likely_code_page(old, data)
    return None if likely in ALPHABETS and _has_other_reading(data, likely) else likely


def _has_other_reading(data: bytes, code_page: str) -> bool:
    """Tell whether another Latin code page gives other words of one language: Lithuanian's "bėga" is French's "bëga"."""
    readings = {other: data.decode(other, "replace") for other in ALPHABETS}
    return any(text != readings[code_page] and _has_one_alphabet(text, other) for other, text in readings.items())


def _likely_code_page(old: list[str], data: bytes) -> str | None:
    captions = re.split(rb'["\n]', data)  # a line of JSON holds several
    if not all(map(_looks_western, captions)) and (latin := _other_latin(data)):
        return latin
    western = list(filter(None, map(from_code_page, old)))
    if 2 * len(western) >= len(old):
        return None if 10 * len(list(filter(OTHER_LATIN.search, western))) > len(western) else WESTERN
    if (beyond_ascii := len(data) - len(data.decode("ascii", "ignore"))) < ENOUGH:
        return None
    if len(HEBREW_LETTER.findall(data.decode(HEBREW, "replace"))) >= MOST * beyond_ascii:
        return HEBREW
    from charset_normalizer import from_bytes  # here, since every command reads text files

    best = from_bytes(data, cp_isolation=[*NAMES, *UNSURE], preemptive_behaviour=False, enable_fallback=False).best()
    return best.encoding if best is not None and best.encoding in NAMES.keys() - {*ALPHABETS, HEBREW} else None


def _looks_western(caption: bytes) -> bool:
    """Whether a caption has the letters of one Western language. Several such together may pass for Czech: crème, smørrebrød."""
    letters = {*LETTER.findall(caption.decode(WESTERN, "replace").lower())}
    return any(letters <= {*alphabet} for alphabet in ALPHABETS[WESTERN].split())


def _other_latin(data: bytes) -> str | None:
    """Return the code page in which the letters are those of one language, if there is only one and it is not the Western."""
    fitting = [code_page for code_page in ALPHABETS if _is_of_one_language(data.decode(code_page, "replace"), code_page)]
    return fitting[0] if len(fitting) == 1 and fitting != [WESTERN] else None


def _is_of_one_language(text: str, code_page: str) -> bool:
    letters = Counter(LETTER.findall(text))
    return len(letters) >= LEAST_LETTERS and letters.total() >= LEAST_SHARE * len(text) and _has_one_alphabet(text, code_page)


def _has_one_alphabet(text: str, code_page: str) -> bool:
    letters = Counter(LETTER.findall(text))
    if "\ufffd" in text:
        return False
    own = (sum(letters[letter] for letter in {*alphabet, *alphabet.upper()}) for alphabet in ALPHABETS[code_page].split())
    return max(own) >= MOST * letters.total()


def from_code_page(text: str, code_page: str | None = WESTERN) -> str | None:
    """Return a text or a file's name whose bytes are UTF-8 or of this code page. None: they are neither."""
    if not UNDECODED.search(text):
        return text
    if code_page is None or not _is_old(text):
        return None
    try:
        meant = _as_bytes(text).decode(code_page)
    except UnicodeError:
        return None
    return None if code_page == WESTERN and NOT_WESTERN.search(meant) else meant


def was_read_as(code_page: str | None) -> str:
    """Return the note for a text that `from_code_page` has changed."""
    return f"is not in UTF-8, and was read as {NAMES[code_page or WESTERN]}"


def old_spellings(name: str) -> Iterator[str]:
    """Yield a file's name as it is listed where it was saved in each code page."""
    for code_page in (*NAMES, *UNSURE, *OF_DOS):
        with suppress(UnicodeError):
            yield name.encode(code_page).decode(errors="surrogateescape")


def _is_old(text: str) -> bool:
    """Tell a text in a code page from one in UTF-8, which may have been cut in the middle of a character."""
    return len(UNDECODED.findall(text)) >= max(len(DECODED.findall(text)), 1)


def _as_bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
