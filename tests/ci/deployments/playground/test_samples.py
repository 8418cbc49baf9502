"""Every task can be tried without a file of one's own."""

import io

import numpy as np
import pytest
from PIL import Image

from aiprod.training.miniature.playground_greetings import ideas_of
from aiprod.training.miniature.playground_samples import FOLDER, TASKS_JS
from tests.support.deployments.playground.actions import PROMPT, choose, create, expect, fill, violations

LABELS = {
    "image": "Image", "keyframes": "Keyframes", "follow": "Follow a video", "draw": "Draw a path",
    "retake": "Retake", "motion": "Optical flow", "hear": "From audio",
}  # fmt: skip
FRAME = """async () => {
  const canvas = new OffscreenCanvas(128, 128), shown = document.querySelector(".canvas img");
  await shown.decode();
  canvas.getContext("2d").drawImage(shown, 0, 0);
  return [...new Uint8Array(await (await canvas.convertToBlob()).arrayBuffer())];
}"""


def test_the_table_of_the_page_is_the_one_that_is_judged():
    assert (FOLDER / "tasks.js").read_text() == TASKS_JS, "run: python -m aiprod.training.miniature.playground_samples"


@pytest.mark.slow
def test_each_task_makes_a_video_of_its_sample_without_a_warning(page):
    assert page.locator("[name=task]").count() == len(LABELS) + len(("Text", "Audio"))
    for task, label in LABELS.items():
        page.reload()
        choose(page, label)
        with page.expect_response(lambda answer: "multipart" in answer.request.headers.get("content-type", "")):
            page.get_by_role("button", name="Use a sample").click()
        with page.expect_response("**/v1/videos") as answer:
            create(page)
        video = answer.value.json()
        assert (video.get("prompt"), video.get("warnings")) == (ideas_of("en")[0], []), (task, video)


@pytest.mark.slow
def test_a_sample_leaves_a_written_prompt_and_the_page_names_a_model_for_footage(page):
    fill(page, PROMPT)
    choose(page, "Retake")
    page.get_by_role("button", name="Use a sample").click()
    expect(page.locator(".drop").last).to_contain_text("orange-ball.mp4")
    expect(page.get_by_label("What should happen?")).to_have_value(PROMPT)
    expect(page.locator(".sample code")).to_have_text("aiprod serve ltx2.3")
    assert violations(page, within=".sample") == []


@pytest.mark.slow
def test_a_path_on_the_empty_canvas_gets_a_first_frame_with_the_thing_at_its_start(page):
    def centre_of(colour):
        pixels = np.asarray(Image.open(io.BytesIO(bytes(page.evaluate(FRAME)))).convert("RGB"), float)
        return np.argwhere(np.linalg.norm(pixels - colour, axis=-1) < 30).mean(axis=0)[::-1] + 0.5

    choose(page, "Draw a path")
    page.get_by_role("button", name="Add a straight path").click()
    for prompt, colour, start in ((PROMPT, (220, 40, 40), (30, 90)), ("a big green ball", (50, 180, 60), (100, 40))):
        fill(page, prompt, seconds=0.5)
        page.get_by_label("Path 1, in pixels").fill(f"{start[0]},{start[1]} 64,64")
        page.get_by_label("Path 1, in pixels").blur()
        create(page)
        expect(page.locator(".panel > .prompt")).to_have_text(prompt)
        expect(page.get_by_role("button", name="Create video")).to_be_visible()
        assert np.abs(centre_of(colour) - start).max() <= 1  # it is moved by whole pixels
