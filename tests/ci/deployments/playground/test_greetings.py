"""The page greets in the browser's language, with examples in it."""

from typing import Any

import pytest

from aiprod.training.miniature.playground_greetings import FOLDER, GREETINGS, ideas_of, make_examples, make_files
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod_components.miniature.advice import EXAMPLES
from tests.support.deployments.playground.actions import expect
from tests.support.deployments.playground.fixtures import Open

# The language in which a browser with these languages is greeted.
GREETED = """async languages => {
  Object.defineProperty(navigator, "languages", { value: languages.split(","), configurable: true });
  return (await import(`/playground/ideas.js?${languages}`)).GREETING.lang;
}"""
IDEAS_ALONE = {"ig", "mi", "qu", "rw", "sn"}


@pytest.mark.slow
def test_the_page_greets_in_the_browsers_language_from_right_to_left_if_that_is_read_so(open_page: Open, server_url: str) -> None:
    page, ideas = open_page(server_url, locale="ar-EG"), ideas_of("ar")
    texts, prompt = page.locator(".welcome > p"), page.get_by_label("What should happen?")
    expect(texts).to_have_text([GREETINGS["ar"]["greeting"], GREETINGS["ar"]["intro"]])
    expect(page.locator(".welcome button")).to_have_text(ideas)
    expect(prompt).to_have_attribute("placeholder", ideas[0])
    for element in (texts.first, texts.last, page.locator(".welcome button").first, prompt):
        expect(element).to_have_attribute("lang", "ar")
        expect(element).to_have_attribute("dir", "rtl")
    page.locator(".welcome button").first.click()
    expect(prompt).to_have_value(ideas[0])


@pytest.mark.slow
def test_the_first_known_language_is_taken_in_its_script_and_english_where_it_does_not_load(page: Any) -> None:
    wanted = {
        "pt-BR": "pt", "zh-TW": "zh-Hant", "zh-CN": "zh-Hans", "no": "nb", "fil-PH": "tl", "iw": "he",
        "de-AT": "de", "dz": "en", "dz,fr-CA,de": "fr", "en-GB,de": "en", "sr-Latn,sl": "sl", "en-US@posix": "en",
    }  # fmt: skip
    assert {languages: page.evaluate(GREETED, languages) for languages in wanted} == wanted
    page.route("**/greetings/ga.js", lambda route: route.abort())
    assert page.evaluate(GREETED, "ga") == "en"


def test_the_files_are_what_the_lexicons_say() -> None:
    kept = {path.name: path.read_text(encoding="utf-8") for path in FOLDER.iterdir()}
    assert (kept, EXAMPLES.read_text(encoding="utf-8")) == (make_files(), make_examples()), (
        "run: python -m aiprod.training.miniature.playground_greetings"
    )


def test_every_language_has_a_greeting() -> None:
    assert {language for language in LANGUAGES if language not in GREETINGS} <= IDEAS_ALONE
