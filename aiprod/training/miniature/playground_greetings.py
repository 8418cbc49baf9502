"""Generate the files with the playground's greeting and example prompts, in each language that the demo model knows.

An example prompt is called an "idea". The ideas are defined in the training code, which the API's process does not
import. So this script writes them into the playground's static files:

    python -m aiprod.training.miniature.playground_greetings

A warning about a user's prompt recommends an example, which is the first idea in the user's language. The script writes
those examples too.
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
# The texts "greeting" and "intro" (a sentence about what the demo model can do), by language code.
GREETINGS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
# The example prompts, as IDEAS[language code][the prompt in English].
IDEAS = read_ideas()


def aligned_ideas(language: str) -> list[str | None]:
    """Return a language's ideas, so that each is at the same index as its English version.

    None stands for an English idea that the language lacks. Ideas without an English version come last.
    """
    return list((dict.fromkeys(IDEAS["en"]) | IDEAS[language]).values())


def ideas_of(language: str) -> list[str]:
    """Return the ideas that are offered in a language."""
    return list(IDEAS[language].values())


def make_files() -> dict[str, str]:
    """Return the JavaScript files by name: the list of languages, and one module for each language."""
    modules = {f"{language}.js": f"export default {_json(_texts(language))};\n" for language in LANGUAGES}
    return {"languages.js": f"export const LANGUAGES = {json.dumps(LANGUAGES)};\n", **modules}


def make_examples() -> str:
    """Return the JSON for warnings about a prompt. It has each language's example prompt and, except for English, its "intro"."""
    intros = {language: {"intro": texts["intro"]} for language, texts in GREETINGS.items() if language != "en"}
    examples = {language: intros.get(language, {}) | {"idea": ideas_of(language)[0]} for language in LANGUAGES}
    return _json(examples) + "\n"


def _texts(language: str) -> dict[str, object]:
    # "R" and "AL" are Unicode's classes for letters that are written from right to left.
    is_rtl = any(unicodedata.bidirectional(letter) in ("R", "AL") for letter in ideas_of(language)[0])
    return {"lang": language, "dir": "rtl" if is_rtl else "ltr", **GREETINGS.get(language, {}), "ideas": aligned_ideas(language)}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in make_files().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
    advice.EXAMPLES.write_text(make_examples(), encoding="utf-8")
