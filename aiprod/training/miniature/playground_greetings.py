"""Generate the playground's greeting and example prompts ("ideas"), in each language of the miniature (the small bundled model).

Run `python -m aiprod.training.miniature.playground_greetings`. The output is stored with the playground's scripts,
because the API's process does not import the training code that has the ideas. Each language's first idea is also the
example that warnings about a prompt recommend.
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
# The greeting's texts by language code. IDEAS has the example prompts by language code, and then by the idea that they express.
GREETINGS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
IDEAS = read_ideas()


def aligned_ideas(language: str) -> list[str | None]:
    """Return a language's ideas in the order of the English ones, with None for each that it lacks. Its other ideas follow."""
    return list((dict.fromkeys(IDEAS["en"]) | IDEAS[language]).values())


def ideas_of(language: str) -> list[str]:
    """Return the ideas that are offered in a language."""
    return list(IDEAS[language].values())


def make_files() -> dict[str, str]:
    """Return the JavaScript files by name: the list of languages, and one module for each language."""
    modules = {f"{language}.js": f"export default {_json(_texts(language))};\n" for language in LANGUAGES}
    return {"languages.js": f"export const LANGUAGES = {json.dumps(LANGUAGES)};\n", **modules}


def make_examples() -> str:
    """Return the JSON that warnings about a prompt use: for each language an example prompt and, except for English,
    an introduction.
    """
    intros = {language: {"intro": texts["intro"]} for language, texts in GREETINGS.items() if language != "en"}
    examples = {language: intros.get(language, {}) | {"idea": ideas_of(language)[0]} for language in LANGUAGES}
    return _json(examples) + "\n"


def _texts(language: str) -> dict[str, object]:
    is_rtl = any(unicodedata.bidirectional(letter) in ("R", "AL") for letter in ideas_of(language)[0])
    return {"lang": language, "dir": "rtl" if is_rtl else "ltr", **GREETINGS.get(language, {}), "ideas": aligned_ideas(language)}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in make_files().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
    advice.EXAMPLES.write_text(make_examples(), encoding="utf-8")
