"""What a person does with the page, and what tests look for in it."""

from typing import Any

import pytest

from tests.support.deployments.playground.fixtures import TIMEOUT

expect = pytest.importorskip("playwright.sync_api", reason="pip install playwright").expect
PROMPT = "a big red ball bounces on a navy background"
# Returns at once to a page that looks for news every few seconds, as somebody does who was on another tab.
LOOK = "document.dispatchEvent(new Event('visibilitychange'))"
RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
# Plays the file of the video that the address names, once it is there, and returns its duration.
PLAY = """async ([player, patience]) => {
  for (const end = performance.now() + patience; performance.now() < end; await new Promise(resolve => setTimeout(resolve, 20))) {
    const shown = document.querySelector(".card.chosen")?.dataset.id, file = document.querySelector(`.screen ${player}`);
    if (!file || (location.hash && location.hash !== `#${shown}`)) continue;
    if (file.paused) file.play().catch(() => {});
    if (file.currentTime > 0) return file.duration;
  }
  throw new Error(`there is no ${player} that plays`);
}"""
# Whether an element has the focus, which is drawn on what can be seen of a control.
FOCUSED = """target => {
  const at = document.activeElement, seen = [at, at.closest(".chip, .tab, .file, .viewer")];
  if (!seen.some(element => element && getComputedStyle(element).outlineStyle !== "none")) throw new Error(`no focus: ${at.outerHTML}`);
  return at === target;
}"""


def fill(page: Any, prompt: str, **settings: Any) -> None:
    """Fill the form in; `seconds` is the video's length."""
    page.get_by_label("What should happen?").fill(prompt)
    if settings and not page.locator(".settings[open]").count():
        page.locator(".settings > summary").click()
    for name, value in settings.items():
        page.locator("#field-num_frames" if name == "seconds" else f"#field-{name}").fill(str(value))


def choose(page: Any, name: str) -> None:
    """Choose one of the form's tasks, or how well it is done."""
    page.get_by_role("radio", name=name, exact=True).check(force=True)


def press(page: Any, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def create(page: Any) -> None:
    page.get_by_role("button", name="Create video").click()


def ask_for(page: Any, prompt: str, **settings: Any) -> None:
    """Have a video made, and wait until the page shows what becomes of it."""
    fill(page, prompt, **settings)
    before = page.url
    create(page)
    page.wait_for_url(lambda address: address != before, wait_until="commit")  # the one that was looked at may have the same prompt
    expect(page.locator(".panel > .prompt")).to_have_text(prompt)


def play(page: Any, player: str = "video") -> float:
    """Wait until the file plays that the page shows, and return its duration."""
    return page.evaluate(PLAY, [player, TIMEOUT * 1000])


def tab_to(page: Any, locator: Any, *, presses: int = 120) -> None:
    """Goes on from control to control; each must show that it has the focus."""
    target = locator.element_handle()
    for _ in range(presses):
        page.keyboard.press("Tab")
        if page.evaluate(FOCUSED, target):
            return
    raise AssertionError(f"{locator} is not reached with the Tab key")


def violations(page: Any, *, within: str | None = None, rules: list[str] = RULES) -> list[str]:
    """What axe-core finds wrong on the page, or in a part of it."""
    axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="pip install axe-playwright-python")
    found = axe.Axe().run(page, context=within, options={"runOnly": rules, "resultTypes": ["violations"]}).response
    assert found["passes"], "it did not look"
    return [f"{rule['id']}: {node['html'][:160]}" for rule in found["violations"] for node in rule["nodes"]]
