"""Find the words of a prompt that the miniature demo model has never seen in training.

The model's training captions are built from lexicons: one file in `lexicon/` for each language, with words and sentence
templates. A word that is in no lexicon is therefore new to the model. This module does not import torch.
"""

import re
import tomllib
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from importlib.resources import files
from itertools import pairwise
from typing import Any

from aiprod_components.words import WORDS

Parts = list[tuple[int, str]]  # pieces of a prompt, each with its offset

# Scripts without spaces between words: Thai, Lao, Burmese, Khmer, Chinese characters, kana and their marks.
UNSPACED = re.compile(
    r"[\u0e01-\u0eff\u1000-\u1049\u1780-\u17d3"
    r"\u3005\u3040-\u30ff\u31f0-\u31ff\u3400-\u9fff\uff66-\uff9f\U00020000-\U0003ffff]+"
)
# Matches the syntax in a lexicon's templates: a placeholder such as "{shape}", a bracket around optional words, or a bar
# between alternatives.
TEMPLATE_MARKS = re.compile(r"(\{[^}]*\})|[][|]")
# Sindhi's words "and" and "in". Unicode classifies them as symbols, like emoji, but they must not be reported as unknown.
SINDHI = "۽۾"
# When a template is read, each placeholder is replaced by this mark. A word that touches the mark is written together with
# another word, like "wa" in the template "wa{shape}".
PLACEHOLDER_MARK = "\0"
# Matches a phrase such as "dark blue background". The groups are "dark", "blue background" and "blue".
BACKGROUND_PHRASE = re.compile(r"\b(?:(\w+) )?((\w+) (?:background|backdrop))\b", re.IGNORECASE)
# Keys of a lexicon whose values are settings, not words.
SETTING_KEYS = ("name", "stop", "forms", "classes", "class", "rules", "paradigms", "capitals")
# Stop words that count as known, in addition to the lexicons' words.
STOP_WORDS = {
    "en": "an the and or from by with for into onto over under through across along around away its it's this that these there then than "
    "are be been being was were has have some one very just so also both each other another while it they them we you make show please "
    "towards next side edge frame screen scene",
    "de": "der die das den dem des und oder von vom zu zum zur mit nach bei durch für aus am im ins um ist sind war wird werden hat haben "
    "es er sie sich dann auch sehr etwas einem einer eines dieser diese dieses bitte zeige "
    "neben nebeneinander seite rand bild bildschirm szene",
    "es": "el la los las un una unos unas de del y o en con por para al que se su sus lo es son está están hay muy desde hacia este esta "
    "junto lado borde pantalla escena",
    "fr": "le la les un une des de du et ou à au aux en dans sur sous avec par pour vers qui que se son sa ses ce cette il elle est "
    "sont très côté bord écran image scène",
    "it": "il lo la i gli le un uno una di del dello della dei delle dell e o a al alla in nel nella con su sul sulla per da dal che si è "
    "sono molto verso questo questa accanto lato bordo schermo scena",
    "pt": "o a os as um uma uns umas de do da dos das e ou em no na nos nas num numa com por para pelo pela ao à que se é são está "
    "estão muito lado borda tela cena",
    "ru": "и в во на с со по к из от за у о не что как он она оно они это который которая которое которые его её их очень есть для "
    "рядом край экран экрану кадр сцена",
    "zh-Hans": "的 了 着 在 有 是 和 与 或 也 很 一 个 只 条 颗 张 位 里 中 上 下 这 那 它 从 到 向 地 得 时 并 旁边 画面 屏幕",
    "zh-Hant": "的 了 著 在 有 是 和 與 或 也 很 一 個 隻 條 顆 張 位 裡 中 上 下 這 那 它 從 到 向 地 得 時 並 旁邊 畫面 螢幕",
    "ja": "中 の が を に は で と も へ や から まで して した する ている ています です ます いる ある この その そして って た て "
    "隣 横 画面",
    "rw": "bw",  # in Kinyarwanda, "bwa" is shortened to "bw" before a vowel
}
# Everyday words that no training caption has, but that the text encoder still reads as the right shape or motion.
SYNONYMS = {
    "de": "rollt rollen fliegt fliegen gleitet schwebt schweben springt",
    "es": "balón esfera bolita rueda salta",
    "fr": "ballon sphère bille glisse flotte saute",
    "it": "pallone sfera pallina salta",
    "pt": "esfera bolinha argola rola",
    "ru": "мячик шарик круг звёздочка звёздочкой скачет",
    "zh-Hans": "球体 圆球 跳动",
    "zh-Hant": "球體 圓球 跳動",
    "ja": "球体 跳ねる 跳ねて",
}


def unknown_words(prompt: str, language: str | None = None) -> list[str]:
    """Return the words that are not in the lexicon of the prompt's language, in order.

    Without a `language`, the one that knows most of them is used. Scripts with and without spaces are judged
    separately.
    """
    text = unicodedata.normalize("NFC", prompt)
    words = [match for match in WORDS.finditer(UNSPACED.sub(lambda run: " " * len(run[0]), text)) if len(match[0]) > 1]
    spaced = [(match.start(), match[0], fold_word(match[0])) for match in words]
    unspaced = list(UNSPACED.finditer(text))
    symbols = [(at, character) for at, character in enumerate(text) if unicodedata.category(character) == "So" and character not in SINDHI]
    all_known = vocabularies().values()
    of_spaced = all_known if language is None or unspaced else [vocabularies()[language]]
    found = [
        *_minimum([(at, word) for at, word, bare in spaced if not known.has(bare)] for known in of_spaced),
        *_minimum(
            ([part for run in unspaced for part in known.rest(run)] for known in all_known),
            size=lambda parts: sum(len(text) for _, text in parts),
        ),
        *symbols,
    ]
    return list(dict.fromkeys(word for _, word in sorted(found)))


def _minimum(unknown: Iterable[Parts], size: Callable[[Parts], int] = len) -> Parts:
    """Return the smallest of the languages' lists of unknown words. Stops at the first language that knows all."""
    seen: list[Parts] = []
    for parts in unknown:
        if not parts:
            return parts
        seen.append(parts)
    return min(seen, key=size)


def phrases_for(slot: str, value: str) -> set[str]:
    """Return what the lexicons of all languages call a value, such as `dolly in` of slot `camera`."""
    found = set[str]()
    for table in lexicons().values():
        word = table[slot][value]
        paradigms = table.get("paradigms", {})
        # A text may begin with one of the lexicon's phrases, such as its words for a camera.
        parts = [*texts_in([inner for name, inner in table["phrases"].items() if f"{{{name}}}" in str(word)], paradigms)]
        found |= {text.replace(PLACEHOLDER_MARK, part) for text in texts_in(word, paradigms) for part in parts or [PLACEHOLDER_MARK]}
    return {text for text in found if PLACEHOLDER_MARK not in text and "\n" not in text}


def impossible_backgrounds(prompt: str) -> Iterator[str]:
    """Yield the backgrounds that an English prompt wants in a colour that only things have."""
    colours, grounds = _english("colour"), _english("background")
    for before, phrase, colour in BACKGROUND_PHRASE.findall(prompt):
        if colour.casefold() in colours - grounds and f"{before} {colour}".casefold() not in grounds:  # as "dark blue" is
            yield phrase


def impossible_objects(prompt: str) -> Iterator[str]:
    """Yield the things that an English prompt wants in a colour that only backgrounds have."""
    colours = _english("colour")
    grounds = _english("background")
    shapes = _english("shape")
    for colour, shape in pairwise(WORDS.findall(prompt)):
        if colour.casefold() in grounds - colours and shape.casefold() in shapes:
            yield f"{colour} {shape}"


@cache
def _english(slot: str) -> frozenset[str]:
    return frozenset(texts_in(lexicons()["en"][slot], {}))


class Vocabulary:
    """All texts of one lexicon, as words and as pieces of unspaced writing."""

    def __init__(self, texts: Iterable[str]) -> None:
        texts = [unicodedata.normalize("NFC", text) for text in texts]
        self._words = {fold_word(word) for text in texts for word in WORDS.findall(text)}
        # Words that others are joined to, as in Arabic and Swahili: "wa{shape}", "{subject}jizungusha".
        self._heads = {fold_word(word) for text in texts for word in re.findall(rf"({WORDS.pattern}){PLACEHOLDER_MARK}", text)}
        self._tails = {fold_word(word) for text in texts for word in re.findall(rf"{PLACEHOLDER_MARK}({WORDS.pattern})", text)}
        self._stems = {word[:-1] for word in self._words if len(word) > 4}
        runs = {run for text in texts for run in UNSPACED.findall(text)}
        parts = {run[start:end] for run in runs for start in range(len(run)) for end in range(start + 2, len(run) + 1)}
        self._pieces = runs | parts
        self._longest = max(map(len, self._pieces), default=0)

    def has(self, word: str) -> bool:
        """Whether a word is known, perhaps with another ending: balls, bounced. It comes without case and accents."""
        shorter = [word[:-cut] for cut in (1, 2) if len(word) - cut >= 2 + cut]
        if not self._words.isdisjoint([word, *shorter]) or word in self._stems or (len(word) > 4 and word[:-1] in self._stems):
            return True
        return bool(self.parts(word))

    def parts(self, word: str) -> tuple[str, ...]:
        """Return the two known words that are joined in one; nothing for any other word."""
        if word in self._words or not (self._heads or self._tails):
            return ()
        for head, tail in ((word[:end], word[end:]) for end in range(1, len(word))):
            if (head in self._heads and tail in self._words) or (head in self._words and tail in self._tails):
                return head, tail
        return ()

    def rest(self, run: re.Match[str]) -> Iterator[tuple[int, str]]:
        """Yield what remains of unspaced writing when as much as possible of it is covered by known pieces."""
        text = run[0]
        # The fewest uncovered characters up to each place, and where the last piece began.
        best: list[tuple[int, int, bool]] = [(0, 0, True)]
        for end in range(1, len(text) + 1):
            ways = [(best[end - 1][0] + 1, end - 1, False)]
            starts = range(max(end - self._longest, 0), end)
            ways += [(best[start][0], start, True) for start in starts if text[start:end] in self._pieces]
            best.append(min(ways, key=lambda way: way[0]))
        end = len(text)
        uncovered = set[int]()
        while end:
            _, start, is_known = best[end]
            if not is_known:
                uncovered.add(start)
            end = start
        for part in re.finditer(r"x+", "".join("x" if at in uncovered else " " for at in range(len(text)))):
            yield run.start() + part.start(), text[part.start() : part.end()]


@cache
def lexicons() -> Mapping[str, Mapping[str, Any]]:
    folder = files("aiprod_components.miniature") / "lexicon"
    return {file.name.removesuffix(".toml"): tomllib.loads(file.read_text(encoding="utf-8")) for file in sorted(folder.iterdir(), key=str)}


@cache
def vocabularies() -> Mapping[str, Vocabulary]:
    return {
        language: Vocabulary(
            [*STOP_WORDS.get(language, "").split(), *SYNONYMS.get(language, "").split(), *texts_in(table, table.get("paradigms", {}))]
        )
        for language, table in lexicons().items()
    }


def texts_in(value: object, paradigms: Mapping[str, object]) -> Iterator[str]:
    """Yield the texts below a value of a lexicon: with all their endings, and without the marks of templates."""
    if isinstance(value, dict):
        for name, inner in value.items():
            if name not in SETTING_KEYS:
                yield from texts_in(inner, paradigms)
    elif isinstance(value, list):
        for inner in value:
            yield from texts_in(inner, paradigms)
    elif isinstance(value, str):
        stem, mark, rest = value.partition("~")
        if not mark:
            yield TEMPLATE_MARKS.sub(lambda mark: PLACEHOLDER_MARK if mark[1] else "\n", value)
            return
        name = re.split(r"\W", rest, maxsplit=1)[0]
        for ending in texts_in(paradigms[name], paradigms):
            yield from texts_in(stem + ending + rest.removeprefix(name), paradigms)


def fold_word(word: str) -> str:
    """Remove case and accents, which many people leave out."""
    return "".join(letter for letter in unicodedata.normalize("NFKD", word.casefold()) if not unicodedata.combining(letter))
