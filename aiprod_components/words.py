"""Split a text in any script into words."""

import re
import unicodedata

# Marks on letters, such as the vowels of Hindi, which `\w` leaves out, and the joiners of Persian.
MARKS = "".join(character for character in map(chr, range(0x300, 0x3000)) if unicodedata.category(character)[0] == "M") + "\u200c\u200d"
WORDS = re.compile(rf"(?:[^\W_]|[{MARKS}])+")


def words_in(text: str) -> list[str]:
    """Return the words of a text in any script. Marks that stand alone, as between emoji, are none."""
    return [word for word in WORDS.findall(text) if any(map(str.isalnum, word))]
