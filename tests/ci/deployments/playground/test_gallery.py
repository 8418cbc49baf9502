"""The strip of earlier videos: its pages, its search, and links to one of them."""

import re
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from aiprod_client import Client, VideoSettings
from tests.support.deployments.playground.actions import expect
from tests.support.deployments.playground.fixtures import TIMEOUT, Open, drawing_server
from tests.support.scripted import Answer, Received, json_answer
from tests.support.served import Server


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """With 25 stills, and the newest is a video."""
    with drawing_server(step_seconds=0) as server, Client(server.url) as client:
        for number in range(25):
            client.create(f"still {number}", VideoSettings(num_frames=1, num_inference_steps=1))
        client.wait(client.create("a ball spins", VideoSettings(num_frames=9, num_inference_steps=1)))
        yield server


@pytest.fixture
def page(open_page: Open, server: Server) -> Any:
    page = open_page(server.url, reduced_motion="no-preference")
    expect(page.locator(".card")).to_have_count(24)
    return page


@pytest.mark.slow
def test_videos_are_found_by_words_and_by_stars_however_old_they_are(page: Any) -> None:
    page.get_by_label("Search earlier videos").fill("0 STILL")
    expect(page.locator(".card .prompt")).to_have_text(["still 20", "still 10", "still 0"])
    page.get_by_role("button", name="Favourite: still 0").click()
    page.reload()
    page.get_by_role("button", name="Favourites").click()
    expect(page.locator(".card .prompt")).to_have_text(["still 0"])
    page.get_by_label("Search earlier videos").fill("ball")
    expect(page.locator(".gallery [role=status]")).to_have_text("None found.")


@pytest.mark.slow
def test_the_strip_is_said_to_be_empty_only_once_it_is_loaded(open_page: Open) -> None:
    asked = threading.Event()

    def list_late(received: Received) -> Answer:
        assert asked.wait(TIMEOUT)
        return json_answer({"object": "list", "data": [], "has_more": False})

    with drawing_server() as server:
        server.answers["GET /v1/videos"] = list_late
        said = open_page(server.url).locator(".gallery [role=status]")
        expect(said).to_have_text("Loading…")
        asked.set()
        expect(said).to_have_text("Nothing yet. What you make appears here.")


@pytest.mark.slow
def test_an_old_video_is_found_by_the_beginning_of_its_id(page: Any, server: Server) -> None:
    (oldest,), _ = server.api.storage.jobs.list("local", None, 1, "asc")
    page.get_by_label("Search earlier videos").fill(oldest.id[6:14])
    expect(page.locator(".card .prompt")).to_have_text(["still 0"])


@pytest.mark.slow
def test_a_copied_link_opens_an_old_video_and_those_between_are_fetched_when_asked_for(page: Any) -> None:
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.get_by_label("Search earlier videos").fill("0")
    page.get_by_role("button", name="still 0 Still").click()
    page.get_by_role("button", name="Copy link").click()
    expect(page.locator(".panel .help")).to_contain_text("Link copied")
    link = page.evaluate("navigator.clipboard.readText()")
    page.goto("about:blank")
    page.goto(link)
    expect(page.locator(".panel > .prompt")).to_have_text("still 0")
    page.get_by_role("button", name="Show older videos").click()
    expect(page.get_by_role("button", name="still 1 Still")).to_be_focused()
    expect(page.locator(".card")).to_have_count(26)
    expect(page.get_by_role("button", name="Show older videos")).to_have_count(0)
    page.goto(f"{link}0")
    expect(page.get_by_role("alert")).to_contain_text("belongs to another tenant")


@pytest.mark.slow
def test_a_video_of_the_strip_plays_under_the_mouse_and_the_focus_unless_motion_is_unwanted(page: Any) -> None:
    card, clip = page.locator(".card").first, page.locator(".thumb video")
    card.hover()
    expect(clip).to_be_visible()
    page.mouse.move(0, 0)
    expect(clip).to_have_count(0)
    page.get_by_role("button", name="Favourites").focus()
    page.keyboard.press("Tab")
    expect(clip).to_be_visible()
    page.keyboard.press("Shift+Tab")
    page.emulate_media(reduced_motion="reduce")
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url) if "variant=video" in request.url else None)
    card.hover()
    expect(card.get_by_role("button", name=re.compile("^Delete"))).to_have_css("opacity", "1")
    assert asked == []
