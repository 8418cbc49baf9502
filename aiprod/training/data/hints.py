"""Make generated captions follow the user's hint, such as "The grey rabbit is called zorb."

The captioning model often ignores a name in the hint. The name is then inserted after its noun: "A rabbit hops" becomes
"A rabbit called zorb hops". If a caption still does not follow the hint, the user is told what is missing.
"""

import re
from dataclasses import dataclass

from aiprod.training.data.triggers import has_word
from aiprod_components.words import words_in

# Matches a name after an optional article. A name is either quoted text, or one word and any capitalized words that follow
# it, as in: zorb, Mister Zorb, "the grey one".
NAME = r"""(?:(?:an?|the) )?(?P<name>["“'][^"”']+["”']|[^\s,;!?]+(?: (?-i:[A-Z])[^\s,;!?]*)*)"""
# Patterns that find a name in a hint: "the rabbit is called zorb", "the rabbit's name is zorb", "call the rabbit zorb".
# The group `thing` has the phrase whose noun ("rabbit") is to be found in the caption.
NAMING_PATTERNS = (
    re.compile(rf"(?:(?P<thing>[^,;]*?),? )?(?<![\w-])(?:called|named) {NAME}", re.IGNORECASE),
    re.compile(rf"(?P<thing>[^,;]*?)(?:['’]s)? name is {NAME}", re.IGNORECASE),
    re.compile(rf"\bcall (?P<thing>[^,;]*?) {NAME}$", re.IGNORECASE),
)
PREPOSITIONS = "in|on|at|with|who|that|which|behind|beside|under|near|next to|from"
VERBS = "is|are|was|were|should|must|will"
# Matches what follows the noun of a phrase: a final "'s", or everything from a preposition, a verb, or "-ing" with an article.
# Removing the match turns "the man in the suit", "the man is also" and "the man wearing a hat" into "the man".
AFTER_NOUN = re.compile(rf"['’]s$| (?:{PREPOSITIONS}|{VERBS}|\w+ing (?:an?|the))(?: .*|$)")
PRONOUNS = {"it", "he", "she", "they", "him", "her", "his", "its", "them", "this", "that", "is"}  # never taken for the noun
MIN_WORD_LETTERS = 4  # if a hint gives no name, the caption is searched for the hint's words of at least this many letters
STOP_WORDS = {"this", "that", "these", "with", "from", "have", "were", "they", "there", "video", "clip", "clips", "about", "mention"}


@dataclass(frozen=True)
class Naming:
    """Holds a name from a hint, and the noun that it belongs to (empty if the hint has none)."""

    name: str
    noun: str


def find_namings(hint: str) -> list[Naming]:
    """Return the names that a hint in English gives."""
    found = list[Naming]()
    for clause in re.split(r"[.;!](?:\s+|$)|,? and (?=the |an? )", hint):
        matches = (pattern.search(clause) for pattern in NAMING_PATTERNS)
        if match := next(filter(None, matches), None):
            noun_phrase = words_in(AFTER_NOUN.sub("", match["thing"] or ""))
            noun = noun_phrase[-1] if noun_phrase else ""
            found.append(Naming(match["name"].strip("\"“”'"), "" if noun.lower() in PRONOUNS else noun))
    return found


def insert_names(caption: str, hint: str) -> str:
    """Insert "called NAME" after the noun's first mention, for each name that the caption lacks. Small models ignore hints."""
    for naming in find_namings(hint):
        if naming.noun and not has_word(caption, naming.name):
            named = r"\g<0> called " + naming.name.replace("\\", r"\\")
            caption = re.sub(rf"(?<![\w-]){re.escape(naming.noun)}(?![\w'’-])", named, caption, count=1, flags=re.IGNORECASE)
    return caption


def describe_ignored_hint(caption: str, hint: str) -> str:
    """Return a message that says what the caption lacks of the hint, or "" if it follows the hint."""
    if namings := find_namings(hint):
        missing = [naming.name for naming in namings if not has_word(caption, naming.name)]
        way_out = "write it into the caption where it belongs, or let `aiprod train --trigger` put it in front"
        return f"the model did not use the name {' or '.join(missing)}; {way_out}" if missing else ""
    keywords = [word for word in words_in(hint) if len(word) >= MIN_WORD_LETTERS and word.lower() not in STOP_WORDS]
    # A capital inside of a sentence begins a name; otherwise half of the words must be there.
    names = re.findall(r"(?<=[^\s.!?] )[A-Z]\w+", hint)
    missing = [word for word in names or keywords if not has_word(caption, word)]
    if missing and (names or 2 * len(missing) > len(keywords)):
        return f"the caption lacks these words of the hint: {', '.join(missing)}; read it, or name a larger --model"
    return ""
