"""Read the lexicons from which the captions of the demo model's training clips are written.

A *lexicon* is the file `lexicon/<language>.toml`, which holds a language's whole grammar as data. A caption describes a
scene with one or two objects.

A *slot* is an attribute of a scene that a caption can state, such as the colour. A lexicon has a word for each value
of each slot.

A *template* is plain text that may have placeholders:

- `{name}` inserts the word for a slot, as in `{colour}`, or an entry of the lexicon's section `[phrases]`.
- `{name_2}` does the same for the second object.
- `{name:form}` asks for a grammatical form, such as a case. Placeholders within the inserted word inherit the form.
- `[a|b]` inserts `a` if the caption states all slots that `a` uses. Otherwise it tries `b`. If neither fits, it inserts nothing.

A *word* is a template, a list of synonyms (one is chosen at random), or a table of words. In a table, three keys are
tried in turn: the grammatical form, the class of the object's noun (such as its gender), and `base`. That is how
adjectives, articles and verbs agree with nouns.

A *paradigm* is a table of endings. With `paradigms.o = {m = "o", f = "a"}`, the text `"roj~o"` is short for the word
`{m = "rojo", f = "roja"}`.

A lexicon's `rules` are regular expressions with replacements, which are applied to the finished text. They handle what
depends on the next or previous word, such as "a" or "an".
"""

import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any

from aiprod.training.miniature.world import scenes as world
from aiprod_components.files.text_files import read_text

# Each slot and the values that a caption can state.
SLOTS: dict[str, tuple[str, ...]] = {
    "shape": world.SHAPES,
    "colour": tuple(world.COLOURS),
    "size": tuple(world.SIZES),
    "motion": tuple(world.MOTIONS),
    "speed": world.SPEEDS,
    "background": tuple(world.BACKGROUNDS),
    "pattern": world.PATTERNS[1:],  # without "plain": no caption says that there is no pattern
    "camera": tuple(world.CAMERAS),
    "relation": world.RELATIONS,
    "shape_2": world.SHAPES,
    "colour_2": tuple(world.COLOURS),
    "size_2": tuple(world.SIZES),
    "motion_2": tuple(world.MOTIONS),
}
# A lexicon has two sets of templates for whole captions. "seen" is for training, and "held_out" only for evaluation.
PHRASINGS = ("seen", "held_out")
SECOND_SUFFIX = "_2"  # suffix of the second object's slots
WORD_SLOTS = tuple(slot for slot in SLOTS if not slot.endswith(SECOND_SUFFIX))  # the slots for which a lexicon has words
OBJECT_SLOTS = tuple(slot for slot in WORD_SLOTS if slot + SECOND_SUFFIX in SLOTS)  # shape, colour, size and motion


# --- words and templates
@dataclass(frozen=True)
class Placeholder:
    """Represents a placeholder `{name_2:form}` in a template. An empty `suffix` or `form` is inherited from the enclosing template."""

    name: str
    suffix: str
    form: str


@dataclass(frozen=True)
class Template:
    """Represents a template. Its text is the first alternative that uses only slots which the caption states.

    If no alternative fits, an `optional` template, such as `[a|b]`, yields no text.
    """

    alternatives: tuple[tuple["str | Placeholder | Template", ...], ...]
    optional: bool


@dataclass(frozen=True)
class OneOf:
    """Represents a list of synonyms."""

    words: tuple["Word", ...]


@dataclass(frozen=True)
class Forms:
    """Represents a table of words, by grammatical form or by noun class."""

    words: Mapping[str, "Word"]
    noun_class: str  # if this word is a noun: its class, with which other words agree

    def get(self, form: str, noun_class: str) -> "Word | None":
        asked = self.words.get(form) if form != "base" else None
        return asked or self.words.get(noun_class) or self.words.get("base")


Word = Template | OneOf | Forms


@dataclass(frozen=True)
class Lexicon:
    """One language: words by slot and value, phrases, phrasings of whole captions, and typing rules."""

    name: str
    words: Mapping[tuple[str, str], Word]
    phrases: Mapping[str, Word]
    phrasings: Mapping[tuple[str, str], tuple[Word, ...]]  # by ("one" or "two" objects, "seen" or "held_out")
    rules: tuple[tuple[re.Pattern[str], str], ...]
    stop: str
    capitals: Mapping[str, str]  # letters whose capital is not Unicode's default (Turkish i)


def class_of(noun: Word) -> str:
    return noun.noun_class if isinstance(noun, Forms) else ""


# --- reading lexicons
_FOLDER = files("aiprod_components.miniature") / "lexicon"
LANGUAGES: tuple[str, ...] = tuple(sorted(f.name.removesuffix(".toml") for f in _FOLDER.iterdir() if f.name.endswith(".toml")))


@cache
def load_lexicon(language: str) -> Lexicon:
    """Read and check the lexicon of a language. Raises ValueError naming the file and the invalid key."""
    if language not in LANGUAGES:
        raise ValueError(f"language must be one of {', '.join(LANGUAGES)}, got {language!r}")
    return read_lexicon(language, read_text(str(_FOLDER / f"{language}.toml")))


def read_lexicon(language: str, text: str) -> Lexicon:
    """Parse and check a lexicon. Raises ValueError naming the file and the invalid key."""
    try:
        reader = _Reader(language, tomllib.loads(text))
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{language}.toml is not TOML: {error}") from error
    lexicon = Lexicon(
        name=reader.get("name"),
        words={(slot, value): reader.word(slot, value) for slot in WORD_SLOTS for value in SLOTS[slot]},
        phrases={name: reader.word("phrases", name) for name in reader.get("phrases")},
        phrasings={
            (count, kind): tuple(reader.template(f"{count}.{kind}", phrasing) for phrasing in reader.get(count, kind))
            for count in ("one", "two")
            for kind in PHRASINGS
        },
        rules=tuple((re.compile(pattern), replacement) for pattern, replacement in reader.get("rules")),
        stop=reader.get("stop"),
        capitals=reader.data.get("capitals", {}),
    )
    _Check(lexicon, reader.fail).all()
    return lexicon


@dataclass(frozen=True)
class _Reader:
    """Turns parsed TOML into words. Every error names the file and the key."""

    language: str
    data: dict[str, Any]

    def fail(self, key: str, why: str) -> ValueError:
        return ValueError(f"{self.language}.toml: {key}: {why}")

    def get(self, *path: str) -> Any:
        value = self.data
        for name in path:
            if not isinstance(value, dict) or name not in value:
                raise self.fail(".".join(path), "is missing")
            value = value[name]
        return value

    def word(self, *path: str) -> Word:
        return self._word(".".join(path), self.get(*path))

    def _word(self, key: str, raw: object) -> Word:
        if raw == "" and not key.startswith("phrases."):
            raise self.fail(key, "is empty: only phrases may be empty")
        if isinstance(raw, str):
            stem, _, rest = raw.partition("~")
            return self._inflected(key, stem, rest) if rest else self.template(key, raw)
        if isinstance(raw, list) and raw:
            words = tuple(self._word(key, item) for item in raw)
            return words[0] if len(words) == 1 else OneOf(words)
        if isinstance(raw, dict) and raw:
            known = {"base", "class", *self.get("forms"), *self.get("classes")}
            if unknown := set(raw) - known:
                raise self.fail(key, f"{', '.join(sorted(unknown))} is neither in forms nor in classes")
            noun_class = raw.get("class", "")
            if noun_class and noun_class not in self.get("classes"):
                raise self.fail(key, f"class {noun_class} is not in classes")
            return Forms({name: self._word(f"{key}.{name}", item) for name, item in raw.items() if name != "class"}, noun_class)
        raise self.fail(key, f"must be a text, or a list or table of texts, got {raw!r}")

    def _inflected(self, key: str, stem: str, rest: str) -> Word:
        name = re.match(r"\w+", rest)
        if name is None:
            raise self.fail(key, "~ must be followed by the name of a paradigm")
        return self._word(key, _with_endings(stem, self.get("paradigms", name[0]), rest[name.end() :]))

    def template(self, key: str, text: str) -> Template:
        tokens = iter(re.findall(r"\{\w+(?::\w+)?\}|[][|]|[^][|{}]+|.", text))
        template = self._alternatives(key, tokens, inside=False)
        if next(tokens, None) is not None:
            raise self.fail(key, f"] without [ in {text!r}")
        return template

    def _alternatives(self, key: str, tokens: Iterator[str], *, inside: bool) -> Template:
        alternatives: list[list[str | Placeholder | Template]] = [[]]
        for token in tokens:
            if token == "[":
                alternatives[-1].append(self._alternatives(key, tokens, inside=True))
            elif token == "]" and inside:
                return Template(tuple(map(tuple, alternatives)), optional=True)
            elif token == "|":
                alternatives.append([])
            elif token in "]{}":
                raise self.fail(key, f"{token} has no partner")
            else:
                alternatives[-1].append(self._ref(key, token) if token[0] == "{" else token)
        if inside:
            raise self.fail(key, "[ without ]")
        return Template(tuple(map(tuple, alternatives)), optional=False)

    def _ref(self, key: str, token: str) -> Placeholder:
        full_name, _, form = token[1:-1].partition(":")
        name = full_name.removesuffix(SECOND_SUFFIX)
        if name not in WORD_SLOTS and name not in self.get("phrases"):
            raise self.fail(key, f"{token} names neither a slot nor a phrase")
        if form and form not in ("base", *self.get("forms"), *self.get("classes")):
            raise self.fail(key, f"{token} asks for a form that is neither in forms nor in classes")
        return Placeholder(name, full_name[len(name) :], form)


def _with_endings(stem: str, ending: object, rest: str) -> object:
    """Add a stem to all endings of a paradigm."""
    if isinstance(ending, dict):
        return {name: _with_endings(stem, item, rest) for name, item in ending.items()}
    return [_with_endings(stem, item, rest) for item in ending] if isinstance(ending, list) else f"{stem}{ending}{rest}"


EMPTY = Template(((),), optional=True)  # for a missing form, which the checks exclude


# --- checking lexicons
class _Check:
    """Checks every phrasing: each word must have all forms that are used, and every fact must be stated."""

    def __init__(self, lexicon: Lexicon, fail: Callable[[str, str], ValueError]) -> None:
        self.lexicon = lexicon
        self.fail = fail
        nouns = [word for (slot, _), word in lexicon.words.items() if slot == "shape"]
        self.classes = sorted({class_of(word) for noun in nouns for word in (noun.words if isinstance(noun, OneOf) else (noun,))})
        self.known: dict[tuple[str, str, str], frozenset[str] | None] = {}

    def all(self) -> None:
        one = set(WORD_SLOTS) - {"relation"}
        for (count, kind), phrasings in self.lexicon.phrasings.items():
            wanted = one if count == "one" else set(SLOTS) - {"speed"}
            if len(phrasings) < (2 if kind == "held_out" else 5):
                raise self.fail(f"{count}.{kind}", "has too few phrasings (5 seen and 2 held_out are needed)")
            for number, phrasing in enumerate(phrasings, 1):
                key = f"{count}.{kind} number {number}"
                if missing := wanted - self.stated(key, phrasing, "base", ""):
                    raise self.fail(key, f"does not state {', '.join(sorted(missing))}")
        for count in ("one", "two"):
            if shared := set(self.lexicon.phrasings[count, "seen"]) & set(self.lexicon.phrasings[count, "held_out"]):
                raise self.fail(count, f"{len(shared)} phrasings are both seen and held_out")

    def stated(self, key: str, word: Word, form: str, suffix: str) -> frozenset[str]:
        """Return the slots that a word states in every case, whatever synonyms, values and noun classes are drawn."""
        if isinstance(word, OneOf):
            return frozenset.intersection(*(self.stated(key, item, form, suffix) for item in word.words))
        if isinstance(word, Forms):
            found = [word.get(form, noun_class) for noun_class in self.classes]
            if None in found:
                raise self.fail(key, f"has no form for {form} {self.classes[found.index(None)]}".rstrip())
            return frozenset.intersection(*(self.stated(key, item, form, suffix) for item in found if item is not None))
        alternatives = [[self.node(key, node, form, suffix) for node in nodes if not isinstance(node, str)] for nodes in word.alternatives]
        return frozenset().union(*alternatives[0])

    def node(self, key: str, node: Placeholder | Template, form: str, suffix: str) -> frozenset[str]:
        if isinstance(node, Template):
            return self.stated(key, node, form, suffix)
        at = (node.name, node.form or form, node.suffix or suffix)
        if at not in self.known:
            self.known[at] = None
            self.known[at] = self.slot(*at) if node.name in WORD_SLOTS else self.phrase(*at)
        stated = self.known[at]
        if stated is None:
            raise self.fail(key, f"{node.name} refers to itself")
        return stated

    def phrase(self, name: str, form: str, suffix: str) -> frozenset[str]:
        return self.stated(f"phrases.{name}", self.lexicon.phrases[name], form, suffix)

    def slot(self, name: str, form: str, suffix: str) -> frozenset[str]:
        values = {value: self.stated(f"{name}.{value}", self.lexicon.words[name, value], form, suffix) for value in SLOTS[name]}
        # A thing that stays still has no speed, so this word need not state one.
        inner = frozenset.intersection(*(stated for value, stated in values.items() if value != "stays still"))
        return inner | {name + suffix if name in OBJECT_SLOTS else name}
