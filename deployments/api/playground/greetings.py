"""Write the greeting and the example prompts in each language of the miniature: python -m deployments.api.playground.greetings

The files are kept with the page's scripts, since captions need torch, which the API's process does not import.
"""

import json
import random
import tomllib
import unicodedata
from pathlib import Path

from aiprod_components.lab.world.captions import write_caption
from aiprod_components.lab.world.grammar import LANGUAGES
from aiprod_components.lab.world.scenes import Scene, Thing
from deployments.api.playground import STATIC

FOLDER = STATIC / "greetings"
GREETINGS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
STATED = ("shape", "colour", "size", "motion", "speed", "background")
# Shape, colour, motion and background. tests/playground/test_ideas.py has them judged with several seeds.
EXAMPLES = (
    ("ball", "yellow", "orbits", "black"),
    ("ball", "white", "grows", "teal"),
    ("ball", "orange", "moves right", "navy"),
    ("square", "blue", "moves left", "black"),
    ("ring", "pink", "moves up", "black"),
    ("ball", "purple", "shrinks", "gray"),
)


class _Plainest(random.Random):
    """Chooses the first word and phrasing of each list, and neither a capital nor a full stop."""

    def getrandbits(self, k: int, /) -> int:
        return 0

    def random(self) -> float:
        return 0.999


def write_ideas(language: str) -> list[str]:
    """Describe the examples in a language, in its plainest words."""
    scenes = (
        Scene((Thing(shape, colour, "big", motion, "slowly", start=(0.0, 0.0)),), background)
        for shape, colour, motion, background in EXAMPLES
    )
    return [write_caption(scene, language=language, rng=_Plainest(), slots=STATED).text for scene in scenes]


def make_files() -> dict[str, str]:
    """Return the text of every file by its name: the list of languages, and a module for each."""
    modules = {f"{language}.js": f"export default {_json(_texts(language))};\n" for language in LANGUAGES}
    return {"languages.js": f"export const LANGUAGES = {json.dumps(LANGUAGES)};\n", **modules}


def _texts(language: str) -> dict[str, object]:
    ideas = write_ideas(language)
    is_rtl = any(unicodedata.bidirectional(letter) in ("R", "AL") for letter in ideas[0])
    return {"lang": language, "dir": "rtl" if is_rtl else "ltr", **GREETINGS.get(language, {}), "ideas": ideas}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in make_files().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
