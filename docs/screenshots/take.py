"""Take a screenshot of a running server's playground, and save it as playground.png beside this file.

    python docs/screenshots/take.py http://127.0.0.1:8000

It makes a few videos there. Chromium is found as the playground's tests find it.
"""

import argparse
import io
import os
import shutil
from pathlib import Path

from PIL import Image
from playwright.sync_api import Browser, Page, expect, sync_playwright

PICTURE = Path(__file__).with_name("playground.png")
MOST_BYTES = 200_000
WAIT = 300_000  # ms, for a video
PROMPTS = (
    "a big blue square moves down slowly on a black background",
    "a big white ball grows slowly on a teal background",
    "a big orange ball moves right slowly on a navy background",
    "a big pink ring moves up slowly on a black background",
)
SHOWN = "a big red ball bounces on a navy background"


def main() -> None:
    parser = argparse.ArgumentParser(description="Photographs a server's playground.")
    parser.add_argument("server", help="such as http://127.0.0.1:8000")
    server = parser.parse_args().server
    chromium = os.environ.get("AIPROD_CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        photograph(browser, server)
        browser.close()


def photograph(browser: Browser, server: str) -> None:
    page = browser.new_page(viewport={"width": 1360, "height": 900}, color_scheme="dark")
    page.goto(server)
    for seed, prompt in enumerate(PROMPTS, start=4):
        ask_for(page, prompt, seed=seed)
    expect(page.locator(".card.completed")).to_have_count(len(PROMPTS), timeout=WAIT)
    ask_for(page, SHOWN, seed=3)
    expect(page.locator(".card.completed")).to_have_count(len(PROMPTS) + 1, timeout=WAIT)
    expect(page.locator("video[controls]")).not_to_have_js_property("currentTime", 0, timeout=WAIT)
    page.evaluate("scrollTo(0, 0)")
    save(page)


def ask_for(page: Page, prompt: str, *, seed: int) -> None:
    page.get_by_label("Seed").fill(str(seed))
    page.get_by_label("What should happen?").fill(prompt)
    page.get_by_role("button", name="Create video").click()
    expect(page.locator(".panel > .prompt")).to_have_text(prompt, timeout=WAIT)
    page.mouse.move(0, 0)


def save(page: Page) -> None:
    """As a PNG of as many colours as fit. Raises ValueError for one that is still too large."""
    image = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    for colours in (256, 128, 64):
        file = io.BytesIO()
        image.quantize(colours, dither=Image.Dither.NONE).save(file, "PNG", optimize=True)
        if file.tell() <= MOST_BYTES:
            PICTURE.write_bytes(file.getvalue())
            return
    raise ValueError(f"{PICTURE.name} is larger than {MOST_BYTES} bytes")


if __name__ == "__main__":
    main()
