"""Models that have only a pipeline of their own are used on the page like the others."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.playground.actions import ask_for, choose, expect, fill, play
from tests.support.deployments.playground.fixtures import Open, drawing_server, picture

MODELS = {"wan": "Wan 2.1", "wan-i2v": "Wan 2.1, image-to-video", "flux": "FLUX.1 schnell", "vace": "Wan VACE"}
SMALL = {"num_inference_steps": 2, "seconds": 0.3}  # a shorter one is a still


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    kinds = {kind.title: kind for kind in KINDS}
    families = {name: describe_model(name, kinds[title]) for name, title in MODELS.items()}
    with drawing_server(reader=RequestReader(families)) as server:
        yield server.url


@pytest.fixture
def page(open_page: Open, url: str) -> Any:
    return open_page(url)


def tasks(page: Any) -> list[str]:
    return page.locator("[name=task]").evaluate_all("all => all.map(one => one.closest('label').innerText.trim())")


def test_text_becomes_a_video_and_an_image(page: Any) -> None:
    assert tasks(page) == ["Text", "Optical flow"]
    ask_for(page, "a red ball", **SMALL)
    play(page)
    expect(page.get_by_role("button", name="Remix", exact=True)).to_be_visible()
    expect(page.get_by_role("button", name="Extend", exact=True)).to_have_count(0)
    page.get_by_label("Model").select_option("flux")
    expect(page.locator("#field-num_frames")).to_have_count(0)
    fill(page, "a blue ball", num_inference_steps=2)
    page.get_by_role("button", name="Create image").click()
    expect(page.locator(".panel > .prompt")).to_have_text("a blue ball")
    expect(page.locator(".screen img[src^='blob:']")).to_be_visible()


@pytest.mark.slow
def test_a_given_image_or_another_models_becomes_a_video(page: Any) -> None:
    page.get_by_label("Model").select_option("wan-i2v")
    assert tasks(page) == ["Image", "Optical flow"]
    page.locator("#field-input_reference").set_input_files(picture("red"))
    ask_for(page, "a red ball", **SMALL)
    play(page)
    page.get_by_role("button", name="Reset the settings").click()
    page.get_by_label("First frame made by").select_option(label="flux")
    expect(page.locator("#field-input_reference")).to_have_count(0)
    ask_for(page, "a green ball", **SMALL)
    play(page)
    expect(page.locator(".timings")).to_contain_text(re.compile("still", re.IGNORECASE))


@pytest.mark.slow
def test_vace_gets_a_last_frame_and_reference_images(page: Any) -> None:
    page.get_by_label("Model").select_option("vace")
    choose(page, "Image")
    for field in ("input_reference", "last_frame"):
        page.locator(f"#field-{field}").set_input_files(picture("red"))
    page.locator("[data-path=reference_images] .add").click()
    page.locator("[data-path='reference_images.0'] input[type=file]").set_input_files(picture("blue"))
    with page.expect_response(lambda answer: answer.request.method == "POST" and answer.url.endswith("/v1/videos")) as created:
        ask_for(page, "a red ball", **SMALL)
    assert created.value.ok, created.value.text()
    play(page)
