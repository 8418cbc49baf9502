"""Use the playground as a person does, on the server that `server_url` names

No test here knows how fast the server is:
`AIPROD_PLAYGROUND_URL=http://127.0.0.1:8000 pytest tests/ci/deployments/playground/test_playground.py` asks
a real one.
"""

import json
import re
from typing import Any

import pytest

from aiprod_client import Client, VideoSettings
from tests.support.deployments.playground.actions import PROMPT, RULES, ask_for, choose, create, expect, fill, play, tab_to, violations
from tests.support.deployments.playground.fixtures import Open, picture
from tests.support.parameters import slow_but

SECTIONS = ("Guidance", "Sampling", "Output", "More", "Use it from code")


@pytest.fixture(scope="module")
def video(server_url: str) -> str:
    """The id of a video of one second."""
    with Client(server_url) as client:
        return client.wait(client.create(PROMPT, VideoSettings(num_frames=17, num_inference_steps=2, seed=4))).id


@pytest.fixture
def watching(page: Any, video: str) -> Any:
    """The page with that video in its player."""
    page.evaluate("id => { location.hash = id }", video)
    play(page)
    return page


def test_a_prompt_becomes_a_video_whose_making_is_seen(page: Any) -> None:
    page.locator("summary", has_text="How it").click()
    ask_for(page, PROMPT, num_inference_steps=100)  # long enough to be seen on any machine
    # All at one moment, since the video may be done before the next look.
    making = page.locator("#app:has(.screen .preview[src^='data:image/']):has(.graph .step.running):has(.progress .state)")
    expect(making.filter(has_text=re.compile(r"step \d+ of \d+"))).to_have_count(1)
    play(page)
    steps = page.locator(".timings tbody tr")
    expect(steps.first).to_contain_text("Prompt")
    assert steps.count() == page.locator(".graph .step").count()
    expect(page.locator(".card.chosen img")).to_be_visible()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download").click()
    assert download.value.suggested_filename.endswith(".mp4")
    assert download.value.path().read_bytes()[4:8] == b"ftyp"


def test_a_video_is_remixed_and_its_settings_are_used_again(page: Any) -> None:
    ask_for(page, PROMPT, seconds=0.5, num_inference_steps=4, seed=11)
    play(page)
    page.get_by_role("button", name="Remix", exact=True).click()
    prompt = page.get_by_label("New prompt, same seed and settings")
    expect(prompt).to_be_focused()
    prompt.fill("a small green star spins slowly")
    page.get_by_role("button", name="Create remix").click()
    expect(page.locator(".panel > .prompt")).to_have_text("a small green star spins slowly")
    play(page)
    expect(page.locator(".panel .facts")).to_contain_text("Seed11")
    expect(page.locator(".panel .facts")).to_contain_text("an earlier video")
    page.get_by_role("button", name="Reset the settings").click()
    expect(page.locator("#field-num_inference_steps")).to_have_value("30")
    page.get_by_role("button", name="Reuse settings", exact=True).click()
    expect(page.locator("#field-num_inference_steps")).to_have_value("4")
    expect(page.locator("#field-seed")).to_have_value("11")
    expect(page.get_by_label("What should happen?")).to_have_value("a small green star spins slowly")


@pytest.mark.slow
def test_a_video_is_extended(watching: Any) -> None:
    watching.get_by_role("button", name="Extend", exact=True).click()
    watching.get_by_label("Go on for how many seconds?").fill("1")
    watching.get_by_role("button", name="Create extension").click()
    expect(watching.locator(".panel .facts")).to_contain_text("an earlier video")
    assert play(watching) > 1.5


@pytest.mark.slow
def test_a_video_is_cancelled_and_deleted_by_keyboard_alone(page: Any) -> None:
    tab_to(page, page.get_by_label("What should happen?"))
    page.keyboard.type("a blue square moves left")
    for field, value in (("num_frames", "15"), ("num_inference_steps", "100")):  # long enough to be cancelled on any machine
        tab_to(page, page.locator(f"#field-{field}"))
        page.keyboard.press("ControlOrMeta+a")
        page.keyboard.type(value)
    page.keyboard.press("Tab")
    page.keyboard.press("ArrowLeft")
    expect(page.locator("#field-num_inference_steps")).to_have_value("99")
    page.keyboard.press("ControlOrMeta+Enter")
    expect(page.locator(".panel > .prompt")).to_have_text("a blue square moves left")
    tab_to(page, page.get_by_role("button", name="Cancel", exact=True))
    page.keyboard.press("Enter")
    expect(page.locator(".screen")).to_have_text("Cancelled")
    expect(page.locator("#viewer-title")).to_be_focused()
    card = page.locator(".card.chosen").get_attribute("data-id")
    tab_to(page, page.locator(f"[data-id={card}]").get_by_role("button", name=re.compile("^Delete")))
    page.keyboard.press("Enter")
    dialog = page.get_by_role("dialog", name="Delete this video?")
    expect(dialog.get_by_role("button", name="Delete")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.locator(f"[data-id={card}]")).to_have_count(0)
    assert page.evaluate("document.activeElement !== document.body")


@pytest.mark.slow
def test_a_dialog_gives_the_focus_back(page: Any) -> None:
    key = page.get_by_role("button", name=re.compile("^API key"))
    key.click()
    expect(page.get_by_label("Key", exact=True)).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(key).to_be_focused()


@pytest.mark.slow
def test_numbers_become_what_the_model_can_make(page: Any) -> None:
    steps, length, width = (
        page.locator("#field-num_inference_steps"),
        page.locator("#field-num_frames"),
        page.get_by_label("Width in pixels"),
    )
    steps.fill("0")
    expect(page.locator("#field-num_inference_steps-fault")).to_have_text("Must be at least 1, got 0.")
    length.fill("2")
    expect(steps).to_have_value("1")
    width.fill("100")
    expect(length).to_have_value("2.06")  # 33 frames
    steps.focus()
    expect(width).to_have_value("96")
    expect(page.locator(".fault")).to_have_count(0)


@pytest.mark.slow
def test_what_is_missing_or_no_number_is_told_at_its_field_before_anything_is_sent(page: Any) -> None:
    expect(page.locator(".fault")).to_have_count(0)
    create(page)
    expect(page.get_by_label("What should happen?")).to_be_focused()
    expect(page.locator("#field-prompt-fault")).to_be_visible()
    fill(page, PROMPT, seconds="long")
    expect(page.locator("#field-num_frames-fault")).to_contain_text("Must be a number")
    output = page.locator("summary", has_text="Output")
    output.click()
    page.locator("#field-fps").fill("fast")
    output.click()
    expect(output).to_contain_text("needs a look")
    posted: list[str] = []
    page.on("request", lambda request: posted.append(request.url) if request.method == "POST" else None)
    create(page)
    expect(page.locator("#field-num_frames")).to_be_focused()
    expect(page.locator("#field-num_frames")).to_have_attribute("aria-invalid", "true")
    assert posted == []


def test_what_only_the_server_knows_is_told_at_its_field_too(page: Any) -> None:
    fill(page, PROMPT)
    page.locator("summary", has_text="Sampling").click()
    page.locator("#field-sigmas").fill("1, 0.5, 0.7, 0")
    expect(page.locator("#field-sigmas-fault")).to_contain_text("must fall at every step")
    create(page)
    expect(page.locator("#field-sigmas")).to_be_focused()


@pytest.mark.slow
def test_variations_are_shown_side_by_side_and_any_two_videos_compared(page: Any) -> None:
    choose(page, "3×")
    fill(page, PROMPT, seconds=0.5, num_inference_steps=2, seed=5)
    page.get_by_role("button", name="Create 3 variations").click()
    tiles = page.locator(".beside li")
    expect(tiles.locator("video")).to_have_count(3)
    assert sorted(re.findall(r"Seed (\d+)", page.locator(".beside").inner_text())) == ["5", "6", "7"]
    assert violations(page, within=".beside") == []
    page.get_by_role("button", name="Open only the video with seed 6").click()
    expect(page.locator(".panel .facts").first).to_contain_text("Seed6")
    page.locator(".card:not(.chosen)").first.get_by_role("button", name="Compare").click()
    expect(tiles.locator("video")).to_have_count(2)


@pytest.mark.slow
def test_what_the_model_did_not_understand_stands_under_the_prompt(page: Any) -> None:
    fill(page, "a cat surfs")
    expect(page.locator(".prompt-field .warnings")).to_contain_text("cat, surfs")
    ask_for(page, "a cat surfs", seconds=0.5, num_inference_steps=2)
    expect(page.locator(".panel .warnings")).to_contain_text("cat, surfs")


@pytest.mark.slow
def test_a_frame_of_a_video_begins_the_next_one(watching: Any) -> None:
    watching.get_by_role("button", name="Use frame").click()
    expect(watching.get_by_role("radio", name="Image", exact=True)).to_be_checked()
    expect(watching.locator(".file small")).to_contain_text(re.compile(r"frame-at-.*\.png"))
    ask_for(watching, PROMPT, seconds=0.5, num_inference_steps=2)
    play(watching)


CHANGE = """async field => {
  field.value += " ";
  field.dispatchEvent(new Event("input", { bubbles: true }));
  await new Promise(requestAnimationFrame);
}"""


@pytest.mark.slow
def test_a_path_is_drawn_or_typed(page: Any) -> None:
    choose(page, "Draw a path")
    fill(page, PROMPT, seconds=0.5)
    canvas = page.locator(".canvas")
    canvas.scroll_into_view_if_needed()
    box = canvas.bounding_box()
    for step, (across, down) in enumerate([(0.25, 0.5), (0.5, 0.5), (0.75, 0.5)]):
        page.mouse.move(box["x"] + across * box["width"], box["y"] + down * box["height"], steps=4)
        if step == 0:
            page.mouse.down()
    page.mouse.up()
    expect(page.get_by_label("Path 1, in pixels")).to_have_value(re.compile(r"^32,64 .*96,64$"))
    page.get_by_role("button", name="Add a straight path").click()
    page.get_by_label("Path 2, in pixels").fill("20,30 20,90")
    page.get_by_label("What should happen?").evaluate(CHANGE)  # the form is drawn anew while the path is being typed
    page.get_by_label("Path 2, in pixels").blur()
    assert violations(page, within="[data-path=tracks]") == []
    create(page)
    expect(page.locator(".panel > .prompt")).to_have_text(PROMPT)
    page.locator("summary", has_text="from code").click()
    expect(page.locator(".code pre")).to_contain_text("input_reference")  # the panel may show an earlier video of this prompt
    drawn, typed = json.loads(re.search(r"tracks=(\[.*\])", page.locator(".code pre").inner_text())[1])
    assert (drawn[0], drawn[-1]) == ([0, 32, 64], [8, 96, 64]) and typed == [[0, 20, 30], [8, 20, 90]]
    choose(page, "Audio")  # which has no size
    expect(page.get_by_role("radio", name="Audio", exact=True)).to_be_checked()


def test_every_field_of_every_pipeline_has_a_control(page: Any, server_url: str) -> None:
    family = page.request.get(f"{server_url}/v1/models").json()["data"][0]
    page.locator("summary", has_text="More").click()
    choose(page, "Image")
    expect(page.locator("[data-path=input_reference]")).to_have_count(1)
    choose(page, "Text")
    apart = {"model", "pipeline", "seconds", "strict", "flow", "draft", "metadata", "input_reference", "first_frame_model"} | {
        name for name, able in family["abilities"].items() if able is False
    }
    conditional = {"image_strength", "reference_strength", "keep_sound", "tracks"}  # shown with their file, or in a task of their own
    for pipeline, described in family["pipelines"].items():
        page.locator("#field-pipeline").select_option(pipeline)
        expect(page.locator("#pipeline-help")).to_have_text(described["description"])
        there = page.locator("[data-path]").evaluate_all("controls => controls.map(control => control.dataset.path)")
        assert set(described["fields"]["properties"]) - apart - conditional <= set(there)


@pytest.mark.slow
def test_what_opens_beside_a_video_does_not_move_it_and_a_narrow_window_holds_everything(watching: Any) -> None:
    screen = watching.locator(".screen")
    box = screen.bounding_box()
    assert box["width"] == pytest.approx(box["height"], abs=1)  # as the video: there is nothing black beside it
    watching.get_by_role("button", name="Remix", exact=True).click()
    expect(watching.get_by_label("New prompt, same seed and settings")).to_be_visible()
    assert screen.bounding_box() == box
    watching.locator("summary", has_text="How it was made").click()
    graph = watching.locator(".graph svg")
    expect(graph).to_be_visible()
    wide = graph.get_attribute("width")
    watching.set_viewport_size({"width": 360, "height": 740})
    expect(graph).not_to_have_attribute("width", wide)
    assert watching.evaluate("document.documentElement.scrollWidth") <= 360
    assert screen.bounding_box()["width"] <= 360


@pytest.mark.parametrize("scheme", slow_but(["light", "dark"], "dark"))
def test_axe_finds_nothing_at_the_start_and_with_all_settings_open(open_page: Open, server_url: str, scheme: str) -> None:
    rules = RULES if scheme == "light" else ["color-contrast"]  # only colours differ
    page = open_page(server_url, color_scheme=scheme)
    page.locator("summary", has_text="How it").click()
    expect(page.locator(".graph svg .step").first).to_be_visible()
    assert violations(page, rules=rules) == []
    choose(page, "Keyframes")
    for section in SECTIONS:
        page.locator("summary", has_text=section).click()
    page.get_by_label("Skip guidance").check()
    page.locator("#field-keyframes").set_input_files([picture("red"), picture("blue")])
    expect(page.locator(".timeline img")).to_have_count(2)
    page.locator("[data-path=loras] .add").click()
    create(page)
    expect(page.locator(".fault").first).to_be_visible()
    assert violations(page, within=".composer", rules=rules) == []


@pytest.mark.slow
def test_axe_finds_nothing_on_a_phone_during_and_after_a_video(open_page: Open, server_url: str, video: str) -> None:
    page = open_page(server_url, color_scheme="dark", viewport={"width": 360, "height": 740}, has_touch=True, is_mobile=True)
    expect(page.get_by_role("button", name="Create video")).to_be_in_viewport(ratio=1)
    ask_for(page, "wait for a big red ball", num_inference_steps=100)  # it is made until it is cancelled, or long enough
    expect(page.locator(".screen .preview")).to_be_visible()
    assert violations(page) == []
    page.get_by_role("button", name="Cancel", exact=True).click()
    page.evaluate("id => { location.hash = id }", video)
    play(page)
    page.get_by_role("button", name="Remix", exact=True).click()
    assert violations(page, within=".job") == []
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    delete = page.locator(".card.chosen").get_by_role("button", name=re.compile("^Delete"))
    expect(delete).to_have_css("opacity", "1")
    delete.tap()
    assert violations(page, within="dialog") == []
    page.get_by_role("button", name="Keep").tap()


@pytest.mark.slow
def test_what_was_made_is_counted_and_the_draft_and_the_video_are_still_there_afterwards(watching: Any) -> None:
    address = watching.url
    fill(watching, "a draft that stays")
    watching.get_by_role("link", name="Analytics").press("Enter")
    expect(watching.get_by_role("heading", name="Analytics")).to_be_focused()
    expect(watching.locator(".days .part")).not_to_have_count(0)
    expect(watching.get_by_role("region", name="miniature").get_by_role("row", name="Denoiser, running")).to_be_visible()
    expect(watching.get_by_role("region", name="By tenant and model").get_by_role("row", name="local miniature")).to_be_visible()
    assert not watching.locator(".screen video").is_visible()
    watching.get_by_role("link", name="Videos").click()
    expect(watching).to_have_url(address)
    expect(watching.locator(".screen video")).to_be_visible()
    expect(watching.get_by_label("What should happen?")).to_have_value("a draft that stays")
