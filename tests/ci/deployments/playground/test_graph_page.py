"""The page of the live graph, and what the other page says of a job's time and checks."""

import re

import pytest

from tests.support.deployments.api.asking import made
from tests.support.deployments.playground.actions import PROMPT, ask_for, expect, violations
from tests.support.deployments.playground.fixtures import drawing_server
from tests.support.deployments.telemetry.graphs import load, three_models
from tests.support.parameters import slow_but
from tests.support.receipts import receipt
from tests.support.scripted import json_answer, problem

ROUTE = "GET /v1/graph"
PHONE = {"color_scheme": "dark", "viewport": {"width": 360, "height": 740}}
WALL = {"viewport": {"width": 1920, "height": 1080}}
ACTIVITY = {
    "wan-5b": {"text_encoder": load(6), "vae_decoder": load(60, running=1, queued=9, waits=[40])},
    "wan-14b": {
        "text_encoder": load(3) | {"feeds": [("wan-14b", "denoiser")]},
        "denoiser": load(30, running=1) | {"feeds": [("wan-14b", "vae_decoder")]},
    },
    "flux": {"vae_decoder": {"feeds": [("wan-5b", "vae_encoder")]}},
}


@pytest.fixture
def server():
    with drawing_server(step_seconds=0) as server:
        yield server


@pytest.mark.parametrize("window", slow_but([WALL, PHONE], PHONE), ids=["wall", "phone"])
def test_the_bottleneck_is_marked_among_three_models_and_the_page_follows(open_page, server, window):
    server.answers[ROUTE] = json_answer(three_models(ACTIVITY))
    page = open_page(server.url, **window)
    page.get_by_role("link", name="Graph").click()
    expect(page.locator(".verdict strong")).to_have_text("Bottleneck: VAE decoder of wan-5b")
    expect(page.locator(".tile")).to_have_count(12)
    expect(page.locator(".tile.bottleneck dd")).to_have_text(["1", "9", "40 s"])
    expect(page.locator(".feeds")).to_have_text(["Feeds Denoiser", "Feeds VAE decoder", "Feeds VAE encoder of wan-5b"])
    expect(page.locator(".feeds-next h4")).to_have_text("Denoiser")
    expect(page.locator(".pools > li", has_text="umt5")).to_contain_text("15 % busy")
    server.answers[ROUTE] = json_answer(three_models({}, unplaced={"wan-14b.denoiser": "no node"}))
    expect(page.locator(".tile.down h4")).to_have_text("Denoiser")
    expect(page.locator(".tile.bottleneck")).to_have_count(0)
    assert violations(page) == []
    assert page.evaluate("document.documentElement.scrollWidth") <= page.viewport_size["width"]


@pytest.mark.slow
def test_a_first_job_gives_the_form_its_expected_time_and_has_a_timeline(open_page, server):
    page = open_page(server.url)
    expect(page.get_by_label("Model", exact=True)).to_have_value("miniature")
    ask_for(page, PROMPT, seconds=0.3)
    expect(page.locator(".expected")).to_contain_text(re.compile(r"about [\d.]+ m?s"))
    page.get_by_role("link", name="where its time went").click()
    timeline = page.get_by_role("region", name="Timeline of the chosen job")
    expect(timeline.get_by_role("row", name="Denoiser")).to_be_visible()
    assert PROMPT not in page.locator(".wall").inner_text()
    assert violations(page, within=".timelines") == []


@pytest.mark.slow
def test_a_check_of_the_prompt_alone_claims_no_frames(open_page, server):
    check = receipt("check_request", "moderator", verdict={"flagged": False, "checked": 1})
    video = made(server.api) | {"status": "cancelled", "stages": [check]}
    server.answers["GET /v1/videos"] = json_answer({"data": [video], "has_more": False})
    expect(open_page(server.url).locator(".panel .facts")).to_contain_text("The request passed")


@pytest.mark.slow
def test_old_figures_are_marked_until_the_server_answers_again(open_page, server):
    page = open_page(server.url)
    page.get_by_role("link", name="Graph").click()
    expect(page.locator(".verdict")).to_be_visible()
    server.answers[ROUTE] = problem(500, "it failed", code="internal")
    expect(page.locator(".wall.stale")).to_be_visible()
    del server.answers[ROUTE]
    expect(page.get_by_role("alert")).to_have_count(0)
