"""The playground with a model that makes audio and enhances prompts: an audio-only player, and what became of the prompt."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.playground.actions import ask_for, choose, create, expect, fill, play, violations
from tests.support.deployments.playground.fixtures import Open, drawing_server
from tests.support.served import SOUNDING, Server


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    family = replace(SOUNDING, prompt_enhancer=Path("never opened"))
    with drawing_server(reader=RequestReader({family.name: family})) as server:
        yield server


@pytest.fixture
def page(open_page: Open, server: Server) -> Any:
    page = open_page(server.url)
    choose(page, "Audio")
    return page


@pytest.mark.slow
def test_a_prompt_becomes_an_audio_that_is_played_and_fetched_and_not_carried_on(page: Any) -> None:
    refused: list[str] = []
    page.on("response", lambda response: refused.append(response.url) if response.status >= 400 else None)
    assert page.get_by_text("Width in pixels").count() == 0 and page.locator("#field-size").count() == 0
    ask_for(page, "rain on a roof", seconds=18 / 16)
    assert play(page, "audio") == pytest.approx(18 / 16, abs=0.03)
    assert page.locator(".screen video").count() == 0 and page.locator(".panel .facts").get_by_text("Size").count() == 0
    expect(page.locator(".card.chosen .blank svg")).to_be_visible()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download").click()
    assert download.value.suggested_filename.startswith("rain-on-a-roof-") and download.value.suggested_filename.endswith(".m4a")
    names = page.locator(".actions button").all_inner_texts()
    assert "Remix" in names and "Extend" not in names
    assert violations(page, within=".job") == [] and refused == []
    page.get_by_text("Use it from code").click()
    assert "-o sound.m4a" in page.locator(".code pre").inner_text()


@pytest.mark.slow
def test_an_enhanced_prompt_is_shown_as_soon_as_it_is_written(page: Any) -> None:
    fill(page, "wait for rain", seconds=0.5)
    page.locator("summary", has_text="More").click()
    page.get_by_label("Enhance prompt").check()  # far down the page
    create(page)
    expect(page.get_by_text("wait for rain, in detail")).to_be_in_viewport()
    expect(page.locator(".progress")).to_be_visible()
    page.get_by_role("button", name="Cancel", exact=True).click()
