"""texts with bytes that are not UTF-8, kept as Python's place holders -> their code page -> the texts as they were meant

Windows saves texts, and zip files their names, in the code page of the user's language. A wrong guess would be trained, so the code
page is guessed only where that is safe.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress

WESTERN = "cp1252"
# The code pages that are read -> what people call them.
NAMES = {WESTERN: "Windows-1252", "cp1251": "Windows-1251", "gb18030": "GBK", "cp950": "Big5", "cp932": "Shift-JIS", "cp949": "EUC-KR"}
# These are confused with each other or with Western ones. They take part in a guess so that they are not taken for one of the above.
UNSURE = ("cp874", "cp1250", "cp1253", "cp1254", "cp1255", "cp1256", "cp1257", "cp866", "koi8_r", "euc_jp")
OF_DOS = ("cp437", "cp850")  # in which zip files have Western names
ENOUGH = 60  # bytes beyond ASCII, a few sentences: fewer do not tell scripts apart
UNDECODED = re.compile("[\udc80-\udcff]")
DECODED = re.compile("[^\0-\x7f\udc80-\udcff]")
# What other code pages look like in Windows-1252: rows of accents, rare signs, and signs or capitals inside of words.
NOT_WESTERN = re.compile(r"[¡-ÿ]{3}|[‚ƒ†‡ˆ‰˜¤¦¨¬¯¸þÞ]|[a-zß-ÿ][À-ÖØ-ÞŠŒŽŸ¡¿„]|[^\W\d][¡-¬®-³µ-¿][^\W\d]|(?<![A-Za-z])[À-ÿ]{2}(?![A-Za-z])")
OTHER_LATIN = re.compile(r"[ýð¹]|[ìù³]\w")  # frequent letters of Czech, Polish and Turkish, which otherwise look Western
NOT_UTF8 = "is not in UTF-8; save it as UTF-8"


def guess_code_page(texts: Iterable[str]) -> str | None:
    """Return the code page of those texts that are not UTF-8, judged together. None: they do not tell."""
    old = list(dict.fromkeys(filter(_is_old, texts)))
    western = list(filter(None, map(from_code_page, old)))
    if 2 * len(western) >= len(old):
        return None if 10 * len(list(filter(OTHER_LATIN.search, western))) > len(western) else WESTERN
    data = _as_bytes("\n".join(old))
    if len(data) - len(data.decode("ascii", "ignore")) < ENOUGH:
        return None
    from charset_normalizer import from_bytes  # here, since every command reads text files

    best = from_bytes(data, cp_isolation=[*NAMES, *UNSURE], preemptive_behaviour=False, enable_fallback=False).best()
    return best.encoding if best is not None and best.encoding in NAMES else None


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
