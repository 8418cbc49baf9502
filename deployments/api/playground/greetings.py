"""Write the greeting and the example prompts in each language of the miniature: python -m deployments.api.playground.greetings

The files are kept with the page's scripts, since captions need torch, which the API's process does not import. The first
example of each language is also the one that warnings recommend.
"""

import json
import random
import tomllib
import unicodedata
from collections.abc import Sequence
from pathlib import Path

from aiprod_components.lab.world.captions import write_caption
from aiprod_components.lab.world.grammar import LANGUAGES
from aiprod_components.lab.world.scenes import Scene, Thing
from aiprod_components.miniature import advice
from deployments.api.playground import STATIC

FOLDER = STATIC / "greetings"
GREETINGS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
STATED = ("shape", "colour", "size", "motion", "speed", "background")
# Shape, colour, motion and background -> the languages in which the model misreads that. tests/playground/test_ideas.py finds these,
# and has the others judged.
EXAMPLES = {
    ("ball", "yellow", "orbits", "black"): "my ny",
    ("ball", "white", "grows", "teal"): "am bn fa gu pa",
    ("ball", "orange", "moves right", "navy"): "et fi gu ig jv kk ky lo mn mt ne ug uz yue",
    ("square", "blue", "moves left", "black"): "br ckb co cy hy mg my ny or pa rw st tl xh",
    ("ring", "pink", "moves up", "black"): "ky my ny",
    ("ball", "purple", "shrinks", "gray"): "fa gu hi ky mi mr ne or rw sc sd sw tg ur",
}


class _Plainest(random.Random):
    """Chooses the first word and phrasing of each list, and neither a capital nor a full stop."""

    def getrandbits(self, k: int, /) -> int:
        return 0

    def random(self) -> float:
        return 0.999


def write_idea(example: Sequence[str], *, language: str) -> str:
    """Describe an example in a language's plainest words."""
    shape, colour, motion, background = example
    scene = Scene((Thing(shape, colour, "big", motion, "slowly", start=(0.0, 0.0)),), background)
    return write_caption(scene, language=language, rng=_Plainest(), slots=STATED).text


def ideas_by_place(language: str) -> list[str | None]:
    """Describe each example; None where the model would misread it."""
    return [None if language in misread.split() else write_idea(each, language=language) for each, misread in EXAMPLES.items()]


def write_ideas(language: str) -> list[str]:
    """Return the ideas that are offered in a language."""
    return list(filter(None, ideas_by_place(language)))


def make_files() -> dict[str, str]:
    """Return the text of every file by its name: the list of languages, and a module for each."""
    modules = {f"{language}.js": f"export default {_json(_texts(language))};\n" for language in LANGUAGES}
    return {"languages.js": f"export const LANGUAGES = {json.dumps(LANGUAGES)};\n", **modules}


def make_examples() -> str:
    """Return the text of the file that warnings take their example from, with the sentence that says in its language what they mean."""
    intros = {language: {"intro": texts["intro"]} for language, texts in GREETINGS.items() if language != "en"}
    return f"{_json({language: intros.get(language, {}) | {'idea': write_ideas(language)[0]} for language in LANGUAGES})}\n"


def _texts(language: str) -> dict[str, object]:
    is_rtl = any(unicodedata.bidirectional(letter) in ("R", "AL") for letter in write_ideas(language)[0])
    return {"lang": language, "dir": "rtl" if is_rtl else "ltr", **GREETINGS.get(language, {}), "ideas": ideas_by_place(language)}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in make_files().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
    advice.EXAMPLES.write_text(make_examples(), encoding="utf-8")
