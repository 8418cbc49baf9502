"""The page shows what the server knows: the settings of any video, its list of videos, and a hold."""

import pytest

from deployments.jobs.tenants import Tenant
from testbed.servers.api import make_api
from tests.support.bodies import body_for, footage, image_url, picture, video_url
from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.playground.actions import LOOK, create, expect, fill, press
from tests.support.served import Server

FIRST_FRAME = {"input_reference": image_url(picture())}
SETTINGS = {"negative_prompt": "blurry", "skip_guidance": {"scale": 1.5, "blocks": [0, 1]}, "guidance_interval": [0.2, 1], "user": "Zoë"}
UNEVEN_PATH = [[[0, 10.25, 30], [1, 40, 30], [8, 50, 12]]]


@pytest.fixture
def server(tmp_path):
    """Without a worker: the tests end its jobs."""
    add_empty_database(tmp_path)
    server = Server(make_api(tmp_path, rate="100000/minute"))
    server.start()
    yield server
    server.stop()


def ask(server, body=SMALL, path="/v1/videos"):
    return server.api.client().post(path, json=body).raise_for_status().json()["id"]


def make(server, body, path="/v1/videos"):
    video = ask(server, body, path)
    server.api.finish(server.api.claim())
    return video


def reuse(page, video):
    page.evaluate(LOOK)
    page.locator(f"[data-id={video}]").get_by_role("button", name="Reuse settings").click()


def sent_record(page, server, send):
    with page.expect_response(lambda answer: answer.request.method == "POST" and "/v1/videos" in answer.url) as answer:
        send()
    assert answer.value.ok, answer.value.text()
    return server.api.storage.jobs.get(answer.value.json()["id"]).record


def assert_are_reused(open_page, server, bodies):
    videos = {f"a ball {number}": ask(server, {**body, "prompt": f"a ball {number}"}) for number, body in enumerate(bodies)}
    page = open_page(server.url)
    for prompt, video in videos.items():
        reuse(page, video)
        expect(page.get_by_label("What should happen?")).to_have_value(prompt)
        expect(page.locator(".banner")).to_have_count(0)
        assert sent_record(page, server, lambda: create(page)) == server.api.storage.jobs.get(video).record


def test_reuse_sends_the_request_of_a_video_that_another_client_has_made(open_page, server):
    from_image = {"num_inference_steps": 2, "image_strength": 0.5, **FIRST_FRAME, **SETTINGS}  # with a random seed
    drawn = {"pipeline": "ic_lora", "size": "64x64", "num_frames": 9, "tracks": UNEVEN_PATH, **FIRST_FRAME}
    assert_are_reused(open_page, server, [from_image, drawn, body_for("retake")])


@pytest.mark.slow
def test_reuse_sends_the_request_of_the_other_pipelines(open_page, server):
    pipelines = ("keyframe_interpolation", "ic_lora", "audio_to_video", "text_to_audio", "optical_flow", "distilled", "ti2vid_one_stage")
    more = [{"sigmas": [1, 0.5, 0], "loras": [{"name": "distilled", "scale": 0.5}]}, {"num_frames": 1}, {"double_frame_rate": True}]
    assert_are_reused(open_page, server, [*map(body_for, pipelines), *more])


def test_reuse_of_an_extension_makes_that_extension_and_none_is_offered_that_would_fail(open_page, server):
    source = make(server, {**SMALL, "num_frames": 17})
    extension = make(server, {"video": {"id": source}, "prompt": "a blue star", "seconds": 0.5}, "/v1/videos/extensions")
    make(server, body_for("ic_lora", num_frames=17, reference_video=video_url(footage(num_frames=17))))
    page = open_page(server.url)
    with page.expect_response("**/request"):
        page.reload()
    expect(page.get_by_role("button", name="Remix", exact=True)).to_be_visible()
    expect(page.get_by_role("button", name="Extend", exact=True)).to_have_count(0)
    reuse(page, extension)
    assert sent_record(page, server, lambda: press(page, "Create extension")) == server.api.storage.jobs.get(extension).record


@pytest.mark.slow
def test_reuse_names_what_the_form_cannot_take(open_page, server):
    video = ask(server, {**SMALL, "seed": 2**62 + 1, "metadata": {"order": "7"}})
    page = open_page(server.url)
    expect(page.locator(".panel .facts")).to_contain_text(str(2**62 + 1))
    reuse(page, video)
    expect(page.locator(".banner")).to_contain_text("except for: Metadata, Seed")


@pytest.mark.slow
def test_the_form_shows_the_steps_that_the_server_will_take(open_page, server):
    page = open_page(server.url)
    page.locator("summary", has_text="Sampling").click()
    page.locator("#field-sigmas").fill("1, 0.5, 0")
    expect(page.locator("#field-num_inference_steps")).to_have_value("2")


def test_the_list_has_no_gap_and_no_old_state(open_page, server):
    client, cards = server.api.client(), ".card"
    first = ask(server)
    page = open_page(server.url)
    expect(page.locator(cards)).to_have_count(1)
    page.get_by_role("link", name="Graph").click()
    videos = [ask(server) for _ in range(30)]
    page.get_by_role("link", name="Videos").click()
    press(page, "Show older videos")
    expect(page.locator(cards)).to_have_count(31)
    client.post("/v1/operator/cancel", json={"all": True})
    client.delete(f"/v1/videos/{videos[0]}")
    page.evaluate(LOOK)
    expect(page.locator(f"{cards}.cancelled")).to_have_count(30)
    client.post("/v1/operator/retry", json={"ids": [first]})
    server.api.finish(server.api.claim())
    page.evaluate(LOOK)
    expect(page.locator(f"{cards}.completed")).to_have_attribute("data-id", first)


def test_a_held_tenant_is_told_so_on_the_graph_and_keeps_its_prompt_over_a_reload(open_page, server):
    server.api.storage.tenants.put(Tenant("local", max_running=0))
    page = open_page(server.url)
    fill(page, "half a thought", seed=7)
    page.get_by_role("link", name="Graph").click()
    page.reload()
    expect(page.locator(".health")).to_contain_text("Held")
    expect(page.locator(".verdict")).to_contain_text("Your jobs are held")
    page.get_by_role("link", name="Videos").click()
    expect(page.get_by_label("What should happen?")).to_have_value("half a thought")
    expect(page.locator("#field-seed")).to_have_value("7")
