"""With a given clip or image, the video has the size, length and rate that the form shows."""

import pytest
import torch

from aiprod.training.miniature.playground_samples import FOLDER
from aiprod_components.media.output.encode import encode_chunks
from tests.support.deployments.playground.actions import PROMPT, choose, create, expect, fill, violations
from tests.support.deployments.playground.fixtures import picture
from tests.support.parameters import slow_but


def give_clip(page, *, frames, rate):
    data = encode_chunks([torch.zeros(1, frames, 96, 96, 3, dtype=torch.uint8)], frame_rate=rate)
    with page.expect_response(lambda answer: "multipart" in answer.request.headers.get("content-type", "")):
        page.locator("#field-reference_video").set_input_files({"name": "a.mp4", "mimeType": "video/mp4", "buffer": data})


def made(page):
    with page.expect_response("**/v1/videos") as answer:
        create(page)
    video = answer.value.json()
    assert answer.value.ok, video
    expect(page.get_by_role("button", name="Create video")).to_be_visible()
    return video["size"], video["num_frames"], video["fps"]


@pytest.mark.slow
@pytest.mark.parametrize("task", slow_but(["Retake", "Optical flow"], "Retake"))
def test_a_clip_decides_until_a_setting_is_chosen_even_the_models_default(page, task):
    choose(page, task)
    fill(page, PROMPT)
    give_clip(page, frames=97, rate=32.0)
    expect(page.get_by_role("radio", name="As given")).to_be_checked()
    expect(page.locator("#field-num_frames")).to_have_value("")
    assert made(page) == ("96x96", 97, 32)
    page.get_by_role("radio", name="Square").check()
    fill(page, PROMPT, seconds=2.06)
    size, frames, rate = made(page)
    assert (size, frames / rate) == ("128x128", pytest.approx(2.06, abs=0.04))  # by a frame


@pytest.mark.slow
def test_what_was_fitted_for_another_task_does_not_shorten_a_retake(page):
    choose(page, "Follow a video")
    fill(page, PROMPT)
    give_clip(page, frames=33, rate=32.0)
    expect(page.locator("#field-num_frames")).not_to_have_value("2.06")
    choose(page, "Retake")
    expect(page.get_by_role("radio", name="As given")).to_be_checked()
    assert violations(page, within=".settings") == []
    assert made(page) == ("96x96", 33, 32)


@pytest.mark.slow
def test_a_length_may_be_that_of_the_whole_clip_and_snaps_in_another_task(page):
    choose(page, "Optical flow")
    fill(page, PROMPT, seconds=3)
    give_clip(page, frames=75, rate=25.0)
    assert made(page) == ("96x96", 75, 25)
    choose(page, "Text")
    expect(page.locator("#field-num_frames")).to_have_value("3.06")


@pytest.mark.slow
def test_a_span_outlasts_other_tasks_and_its_open_end_follows_the_length_and_a_new_clip(page):
    choose(page, "Retake")
    give_clip(page, frames=75, rate=25.0)
    fill(page, PROMPT, seconds=1.5, from_seconds=0.5)
    for task in ("Optical flow", "Retake"):
        with page.expect_response("**/v1/plans"):
            choose(page, task)
    expect(page.locator("#field-to_seconds")).to_have_value("1.5")
    give_clip(page, frames=25, rate=25.0)
    expect(page.locator("#field-to_seconds")).to_have_value("1")
    expect(page.locator("#field-from_seconds")).to_have_value("0.5")


@pytest.mark.slow
def test_an_audio_has_its_own_length_after_a_short_clip_and_can_be_given_again(page):
    choose(page, "Follow a video")
    give_clip(page, frames=17, rate=16.0)
    choose(page, "From audio")
    for _ in range(2):
        page.locator("#field-sound").set_input_files(FOLDER / "orange-ball.mp4")
        expect(page.locator("#field-num_frames")).to_have_value("")
        page.get_by_role("button", name="Reset the settings").click()


@pytest.mark.slow
@pytest.mark.parametrize("padding", slow_but([0, 4_000_000], 0), ids=["small", "too large for a plan"])
def test_an_upright_photo_keeps_its_shape_until_a_size_is_chosen_even_the_default(page, padding):
    photo = picture("green", size=(90, 160))
    photo["buffer"] += bytes(padding)
    choose(page, "Image")
    fill(page, PROMPT, seconds=0.3)
    page.locator("#field-input_reference").set_input_files(photo)
    expect(page.get_by_role("radio", name="As given 96")).to_be_checked()
    assert made(page)[0] == "96x160"
    page.get_by_role("radio", name="Square").check()
    assert made(page)[0] == "128x128"


def test_nothing_of_an_earlier_file_stays_in_the_form(page):
    choose(page, "Follow a video")
    give_clip(page, frames=16, rate=16.0)
    expect(page.locator("#field-num_frames")).to_have_value("")
    choose(page, "Image")
    expect(page.locator("#field-num_frames")).to_have_value("2.06")
    page.locator("#field-input_reference").set_input_files(picture("red", size=(160, 90)))
    expect(page.get_by_role("radio", name="As given 160")).to_be_checked()
    page.route("**/v1/plans", lambda route: route.abort())
    page.locator("#field-input_reference").set_input_files(picture("green", size=(90, 160)))
    expect(page.get_by_role("radio", name="As given", exact=True)).to_be_checked()
