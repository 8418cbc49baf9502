"""Split a text in any writing system into words."""

import re
import unicodedata

# Characters that belong to words but do not match `\w`. These are the combining marks (Unicode's category M) from
# U+0300 to U+2FFF, such as Hindi's vowel signs, and the two zero-width characters that control joining in Persian.
MARKS = "".join(character for character in map(chr, range(0x300, 0x3000)) if unicodedata.category(character)[0] == "M") + "\u200c\u200d"
WORDS = re.compile(rf"(?:[^\W_]|[{MARKS}])+")  # a run of letters, digits and marks; `[^\W_]` is `\w` without the underscore


def words_in(text: str) -> list[str]:
    """Return the words of a text. Marks that stand alone, as between emoji, do not count."""
    return [word for word in WORDS.findall(text) if any(map(str.isalnum, word))]
