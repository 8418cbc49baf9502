"""Every error is seen, at its field or beside its button, and goes with its cause. What runs can be cancelled."""

import pytest

from tests.support.deployments.playground.actions import LOOK, PROMPT, ask_for, choose, create, expect, fill, play, press
from tests.support.deployments.playground.fixtures import drawing_server, picture
from tests.support.scripted import problem

QUICK = {"seconds": 1, "num_inference_steps": 1}


@pytest.fixture
def server():
    with drawing_server(step_seconds=0.01) as server:
        yield server


@pytest.fixture
def page(open_page, server):
    return open_page(server.url)


def statuses(server):
    return [job.status for job in server.api.storage.jobs.list("local", None, 100, "desc")[0]]


def test_the_servers_error_stands_at_a_keyframe_or_without_a_field_beside_the_button(page, server):
    choose(page, "Keyframes")
    whole = picture("blue")
    page.locator("#field-keyframes").set_input_files([picture("red"), {**whole, "buffer": whole["buffer"][:60]}])
    fill(page, PROMPT, **QUICK)
    create(page)
    expect(page.locator("[data-path='keyframes.1'] .fault")).to_contain_text("Keyframe 2")
    choose(page, "Text")
    server.answers["POST /v1/videos"] = problem(503, "it is being loaded", code="unavailable", param="model")
    create(page)
    expect(page.locator(".send .alert")).to_have_text("it is being loaded")
    server.answers.clear()
    ask_for(page, PROMPT)
    expect(page.locator(".composer :is(.alert, .fault)")).to_have_count(0)


def test_what_is_typed_is_read_or_stays_with_a_message(page):
    page.locator("#field-guidance_scale").clear()
    page.keyboard.type("2.5")
    page.locator("#field-num_frames").fill("1,5")
    choose(page, "Draw a path")
    expect(page.locator("#field-num_frames")).to_have_value("1.56")
    press(page, "Add a straight path")
    path = page.get_by_label("Path 1, in pixels")
    for typed, shown, faults in (("20, 30 60, 30 70, 60", "20,30 60,30 70,60", 0), ("20,30 500,48", "20,30 500,48", 1), ("20", "20", 1)):
        path.fill(typed)
        path.blur()
        expect(path).to_have_value(shown)
        expect(page.locator("[data-path=tracks] .fault")).to_have_count(faults)
    choose(page, "Text")
    page.locator("#field-pipeline").select_option("ti2vid_two_stages", force=True)
    expect(page.locator("#field-guidance_scale")).to_have_value("2.5")


def test_a_failed_fetch_is_tried_again_and_a_refused_act_says_so_until_it_succeeds(page, server):
    page.route("**/content?variant=video", lambda route: route.abort(), times=1)
    ask_for(page, PROMPT, **QUICK)
    play(page)
    video = page.url.partition("#")[2]
    press(page, "Extend")
    page.get_by_label("Go on for how many seconds?").fill("0,5")
    with page.expect_response("**/extensions") as extended:
        press(page, "Create extension")
    assert extended.value.request.post_data_json["seconds"] == 0.5
    server.answers[f"DELETE /v1/videos/{video}"] = problem(429, "slow down", code="rate_limited")
    page.locator(f"[data-id={video}]").get_by_role("button", name="Delete").click()
    delete = page.get_by_role("dialog").get_by_role("button", name="Delete")
    delete.click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_have_text("slow down")
    server.answers.clear()
    delete.click()
    expect(page.locator(f"dialog, .alert, [data-id={video}]")).to_have_count(0)


@pytest.mark.slow
def test_a_server_whose_requests_all_hang_is_offline(page):
    expect(page.locator(".health")).to_contain_text("Stalled")  # the stand-in has no dispatcher
    page.route("**/*", lambda route: None)
    page.evaluate(LOOK)
    expect(page.locator(".health")).to_contain_text("Offline")
    expect(page.locator(".alert")).to_have_count(0)
    page.unroute_all()
    expect(page.locator(".health")).to_contain_text("Stalled")
    expect(page.locator(".banner")).to_have_count(0)


def test_variations_and_the_first_frame_of_a_path_are_cancelled(page, server):
    choose(page, "3×")
    fill(page, "wait for a ball", seed=5, **QUICK)
    press(page, "Create 3 variations")
    press(page, "Cancel the video with seed 7")
    expect(page.locator(".beside .screen").last).to_have_text("Cancelled")
    press(page, "Cancel all")
    expect(page.locator(".beside .screen")).to_have_text(["Cancelled"] * 3)
    choose(page, "Draw a path")
    press(page, "Add a straight path")
    press(page, "Create 3 variations")
    press(page, "Cancel the first frame")
    expect(page.get_by_role("button", name="Create 3 variations")).to_be_visible()
    assert statuses(server) == ["cancelled"] * 4
    expect(page.locator(".send .alert")).to_have_count(0)
