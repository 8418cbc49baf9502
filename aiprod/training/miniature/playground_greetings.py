"""Generate the playground's greeting and example prompts, in each language of the miniature (the small bundled model).

Run `python -m aiprod.training.miniature.playground_greetings`. The output is stored with the page's scripts, since the
API's process does not import the training code that finds the examples. The first example of each language is also the
one that warnings recommend.
"""

import json
import tomllib
import unicodedata
from pathlib import Path

from aiprod.training.miniature.quality.ideas import read_ideas
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod_components.miniature import advice
from deployments.api.playground import STATIC

FOLDER = STATIC / "greetings"
GREETINGS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
IDEAS = read_ideas()


def aligned_ideas(language: str) -> list[str | None]:
    """Return a language's text for each English idea, None where it has none, and then those that English lacks."""
    return list((dict.fromkeys(IDEAS["en"]) | IDEAS[language]).values())


def write_ideas(language: str) -> list[str]:
    """Return the ideas that are offered in a language."""
    return list(IDEAS[language].values())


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
    return {"lang": language, "dir": "rtl" if is_rtl else "ltr", **GREETINGS.get(language, {}), "ideas": aligned_ideas(language)}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in make_files().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
    advice.EXAMPLES.write_text(make_examples(), encoding="utf-8")
