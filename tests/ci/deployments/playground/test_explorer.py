"""The page /docs, where the routes can be read and tried."""

from pathlib import Path

from deployments.api.explorer import STATIC
from tests.support.deployments.playground.fixtures import Open


def test_a_route_is_found_and_tried(open_page: Open, server_url: str) -> None:
    page = open_page(server_url)
    page.goto(f"{server_url}/docs")
    page.get_by_text("List Models").first.click()
    page.get_by_role("button", name="Execute").click()
    page.get_by_text("ti2vid_two_stages").first.wait_for()


def test_other_peoples_code_has_its_licence_beside_it() -> None:
    code = {path.stem for path in Path(STATIC).glob("*.js")}
    assert code == {path.stem for path in Path(STATIC).glob("*.LICENSE")}
