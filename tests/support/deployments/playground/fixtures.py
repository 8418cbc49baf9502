"""Open the playground in Chromium. A page may ask no other server, and may not fail unseen."""

import io
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from PIL import Image

from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import READER, make_api
from tests.support.deployments.playground.drawing import draw
from tests.support.served import Server, serving

TIMEOUT = float(os.environ.get("AIPROD_TEST_PATIENCE", "240"))  # seconds, for a video to be made beside all other tests
BROWSERS = ("chromium", "chromium-browser", "google-chrome")
SIZE = {"width": 1360, "height": 900}
# Until there is the form, or the question for a key. Playwright itself would soon look only twice a second.
READY = """async () => {
  while (!document.querySelector("#field-prompt, dialog")) await new Promise(resolve => setTimeout(resolve, 10));
}"""

Open = Callable[..., Any]


@pytest.fixture(scope="package")
def browser() -> Iterator[Any]:
    """For this package: while it is open, Playwright's event loop is in the way of other tests'."""
    sync_api = pytest.importorskip("playwright.sync_api", reason="the playground is tested with playwright: pip install playwright")
    found = os.environ.get("AIPROD_CHROMIUM") or next(filter(None, map(shutil.which, BROWSERS)), None)
    if found is None:
        pytest.skip("there is no Chromium here: apt install chromium, or name one in $AIPROD_CHROMIUM")
    sync_api.expect.set_options(timeout=TIMEOUT * 1000)
    with sync_api.sync_playwright() as playwright:
        # As root, as in most containers, Chromium starts without its sandbox only.
        options = ["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu", "--process-per-site"]
        browser = playwright.chromium.launch(executable_path=found, args=options)
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def server_url() -> Iterator[str]:
    """Return where the playground is: $AIPROD_PLAYGROUND_URL, else a server of ours that draws its videos."""
    if named := os.environ.get("AIPROD_PLAYGROUND_URL"):
        yield named.rstrip("/")
        return
    with drawing_server() as server:
        yield server.url


@contextmanager
def drawing_server(*, step_seconds: float = 0.03, reader: RequestReader = READER, keys: bool = False) -> Iterator[Server]:
    """The real API, whose videos are drawn; a step of sampling takes `step_seconds`."""
    with TemporaryDirectory() as folder:
        api = make_api(Path(folder), reader, keys=keys, rate="100000/minute")
        with serving(api, draw=draw, step_seconds=step_seconds) as server:
            yield server


def picture(colour: str, *, size: tuple[int, int] = (48, 32)) -> dict[str, Any]:
    """A picture for a file field."""
    file = io.BytesIO()
    Image.new("RGB", size, colour).save(file, "PNG")
    return {"name": f"{colour}.png", "mimeType": "image/png", "buffer": file.getvalue()}


@pytest.fixture(scope="package")
def tab(browser: Any) -> Open:
    """Returns the tab of a window with these settings. Tests use it one after the other, since opening one takes a second."""
    tabs: dict[str, Any] = {}

    def tab(window: dict[str, Any]) -> Any:
        if (key := repr(window)) not in tabs:
            tabs[key] = browser.new_context(**window).new_page()
            tabs[key].set_default_timeout(TIMEOUT * 1000)
        for other in tabs.values():
            if other != tabs[key] and other.url != "about:blank":
                other.goto("about:blank", wait_until="commit")  # or it would go on playing and asking
        tabs[key].bring_to_front()  # or Chromium hardly draws it
        return tabs[key]

    return tab


@pytest.fixture(scope="package")
def servers() -> set[str]:
    """The addresses of all servers that were opened: a page that is being left may still ask its own."""
    return set()


@pytest.fixture
def open_page(tab: Open, servers: set[str]) -> Iterator[Open]:
    """Opens a server's playground. In the end nothing may have failed, nor been asked of anyone else."""
    faults: list[str] = []

    def hear_request(request: Any) -> None:
        if not request.url.startswith((*servers, "blob:", "data:")):
            faults.append(f"asked {request.url}")

    listeners: dict[str, Callable[[Any], None]] = {
        "pageerror": lambda error: faults.append(f"uncaught: {error}"),
        "console": lambda message: faults.append(message.text) if "Content Security Policy" in message.text else None,
        "request": hear_request,
    }
    with ExitStack() as stack:

        def open_page(url: str, *, viewport: Any = SIZE, color_scheme: str = "light", reduced_motion: str = "reduce", **window: Any) -> Any:
            servers.add(url)
            page = tab(window)
            for name, hear in listeners.items():
                page.on(name, hear)
                stack.callback(page.remove_listener, name, hear)
            stack.callback(leave, page)
            page.set_viewport_size(viewport)
            page.emulate_media(color_scheme=color_scheme, reduced_motion=reduced_motion)
            page.goto(url, wait_until="commit")
            page.evaluate(READY)
            return page

        yield open_page
    assert faults == [], faults


def leave(page: Any) -> None:
    """Undo what a test did to the tab, and forget what the page kept there."""
    page.unroute_all()
    page.context.clear_permissions()
    page.evaluate("localStorage.clear(); sessionStorage.clear()")


@pytest.fixture
def page(open_page: Open, server_url: str) -> Any:
    return open_page(server_url)
