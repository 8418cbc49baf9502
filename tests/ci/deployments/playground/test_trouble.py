"""The playground with a server that wants a key, breaks off, restarts or refuses; and what the page sends."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import footage
from tests.support.deployments.playground.actions import LOOK, PROMPT, ask_for, choose, create, expect, fill, play
from tests.support.deployments.playground.fixtures import Open, drawing_server, picture
from tests.support.parameters import slow_but
from tests.support.served import Server

QUICK = {"seconds": 0.5, "num_inference_steps": 3}


@pytest.fixture
def server() -> Iterator[Server]:
    with drawing_server(step_seconds=0.01) as server:
        yield server


def jobs(server: Server) -> list[Any]:
    """Their rows, the newest first."""
    return server.api.storage.jobs.list("local", None, 100, "desc")[0]


def test_a_key_is_asked_for_kept_and_sent_with_every_call(open_page: Open) -> None:
    with drawing_server(keys=True) as server:
        key = server.api.key("local")
        page = open_page(server.url)
        page.get_by_label("Key", exact=True).fill("ap_wrong")
        page.get_by_role("button", name="Use this key").click()
        expect(page.get_by_role("alert")).to_contain_text("does not know this key")
        page.get_by_label("Key", exact=True).fill(key)
        page.keyboard.press("Enter")
        page.locator("summary", has_text="More").click()
        ask_for(page, PROMPT, user="Zoë", **QUICK)
        play(page)
        (job,) = jobs(server)
        assert job.end_user == "Zoë"
        expect(page.locator(".panel .id")).to_have_text(job.id)
        expect(page.locator(".card img")).to_be_visible()
        page.get_by_role("button", name="Copy link").click()
        expect(page.locator(".panel .help")).to_contain_text("needs an API key of the same tenant")
        page.get_by_role("button", name="Signed link").click()
        assert page.request.get(page.get_by_role("textbox", name="URL", exact=True).input_value()).body()[4:8] == b"ftyp"
        page.goto(f"{server.url}/#{job.id[:10]}")
        page.wait_for_url(f"{server.url}/#{job.id}", wait_until="commit")
        page.reload()
        play(page)
        assert page.evaluate("Object.keys(localStorage).length") == 0 and key not in page.content()
        fill(page, "another secret")
        page.get_by_role("button", name="API key set").click()
        page.get_by_role("button", name="Forget the key").click()
        expect(page.locator(".card, #field-prompt")).to_have_count(0)
        assert page.evaluate("sessionStorage.length") == 0 and job.id not in page.url
        page.get_by_label("Key", exact=True).fill(key)
        page.keyboard.press("Enter")
        expect(page.get_by_label("What should happen?")).to_have_value("")
    sent = {received.headers.get("authorization") for received in server.received if " /v1/" in received.call}
    assert sent == {None, "Bearer ap_wrong", f"Bearer {key}"}


def test_who_declines_to_give_a_key_is_not_asked_again_by_itself(open_page: Open) -> None:
    with drawing_server(keys=True) as server:
        page = open_page(server.url)
        page.get_by_role("button", name="Not now").click()
        expect(page.get_by_role("alert")).to_contain_text("wants an API key")
        expect(page.get_by_role("dialog")).to_have_count(0)
        page.get_by_role("button", name="Enter a key").click()
        page.get_by_label("Key", exact=True).fill(server.api.key("local"))
        page.keyboard.press("Enter")
        expect(page.get_by_label("What should happen?")).to_be_visible()


@pytest.mark.slow
def test_a_server_that_goes_and_comes_back_loses_nothing(open_page: Open, server: Server) -> None:
    page = open_page(server.url)
    ask_for(page, PROMPT, **QUICK)
    play(page)
    fill(page, "a draft that stays")
    server.stop()
    create(page)
    expect(page.locator(".banner")).to_contain_text("does not answer")
    expect(page.locator(".send .alert")).to_contain_text("Nothing is lost")
    expect(page.locator(".health")).to_contain_text("Offline")
    server.start()
    expect(page.locator(".banner")).to_have_count(0)
    expect(page.locator(".health")).to_contain_text("Stalled")  # the stand-in has no dispatcher
    expect(page.get_by_label("What should happen?")).to_have_value("a draft that stays")
    create(page)
    expect(page.locator(".card")).to_have_count(2)


@pytest.mark.slow
def test_a_broken_stream_is_taken_up_again_until_the_end_and_read_in_pieces_of_any_size(open_page: Open, server: Server) -> None:
    server.cuts["events"] = [2000, 0]
    page = open_page(server.url)
    ask_for(page, PROMPT, seconds=0.5)
    play(page)
    assert server.cuts["events"] == []
    read = """async ({ text, size }) => {
      const { EventParser } = await import(new URL("playground/stream.js", document.baseURI));
      const parser = new EventParser(), events = [];
      for (let at = 0; at < text.length; at += size) events.push(...parser.take(text.slice(at, at + size)));
      return events;
    }"""
    text = ": still here\r\n\r\nevent: video\r\ndata: {\r\ndata: }\r\n\r\ndata:plain\n\nevent: preview\rdata: a: b\r\rdata: cut off"
    expected = [{"event": "video", "data": "{\n}"}, {"event": "message", "data": "plain"}, {"event": "preview", "data": "a: b"}]
    for size in (1, 2, 3, 7, len(text)):
        assert page.evaluate(read, {"text": text, "size": size}) == expected


def test_an_answer_that_got_lost_makes_no_second_video(open_page: Open, server: Server) -> None:
    page = open_page(server.url)

    def lose(route: Any) -> None:
        route.fetch()
        route.abort()

    page.route(lambda address: address.endswith("/v1/videos"), lose, times=1)
    fill(page, PROMPT, **QUICK)
    create(page)
    expect(page.locator(".send .alert")).to_contain_text("does not answer")
    create(page)
    play(page)
    assert len(jobs(server)) == 1
    create(page)
    expect(page.locator(".card")).to_have_count(2)


def test_why_a_video_failed_is_told(open_page: Open, server: Server) -> None:
    page = open_page(server.url)
    ask_for(page, "fail, please", num_inference_steps=3)
    expect(page.locator(".panel [role=alert]")).to_contain_text("the worker was lost three times")
    expect(page.locator(".card .about")).to_have_text("Failed")


@pytest.mark.slow
def test_what_waits_shows_its_place_and_is_cancelled_while_another_runs(open_page: Open, server: Server) -> None:
    page = open_page(server.url)
    ask_for(page, "wait, first of all")
    ask_for(page, "second in line", num_inference_steps=3)
    expect(page.locator(".screen")).to_have_text("Queued, next in line")
    page.evaluate(LOOK)
    expect(page.locator(".health")).to_contain_text("1 running, 1 queued")
    page.get_by_role("button", name="Cancel", exact=True).click()
    expect(page.locator(".screen")).to_have_text("Cancelled")
    expect(page.locator(".card.in_progress")).to_have_count(1)
    page.get_by_role("button", name="wait, first of all").first.click()
    page.get_by_role("button", name="Cancel", exact=True).click()
    expect(page.locator(".card.cancelled")).to_have_count(2)


@pytest.mark.slow
def test_only_what_differs_from_the_usual_is_sent(page: Any) -> None:
    for section in ("Guidance", "Sampling", "Output", "More"):
        page.locator("summary", has_text=section).click()
    page.get_by_label("Skip guidance").check()
    page.locator("#field-skip_guidance-scale").fill("1.5")
    page.locator("#field-skip_guidance-blocks").fill("0, 1")
    page.locator("#field-sampler").select_option(label="heun")
    page.get_by_label("Lowest").fill("0.2")
    page.locator("#field-guidance_scale").fill("4")
    page.locator("#field-fps").fill("16")  # as it is anyway
    page.get_by_label("Wide").check()
    page.locator("[data-path=loras] .add").click()
    page.locator("#field-loras-0-name").select_option("distilled")
    fill(page, PROMPT, seed=5)
    with page.expect_request(lambda request: request.method == "POST" and request.url.endswith("/v1/videos")) as sent:
        create(page)
    assert sent.value.post_data_json == {
        "model": "miniature/ti2vid_two_stages",
        "prompt": PROMPT,
        "seed": 5,
        "size": "160x96",
        "guidance_scale": 4,
        "guidance_interval": [0.2, 1],
        "skip_guidance": {"scale": 1.5, "blocks": [0, 1]},
        "sampler": "heun",
        "loras": [{"name": "distilled"}],
    }
    assert re.fullmatch("[0-9a-f]{32}", sent.value.headers["idempotency-key"])


@pytest.mark.slow
def test_keyframes_place_themselves_and_can_be_moved(open_page: Open, server: Server) -> None:
    page = open_page(server.url)
    choose(page, "Keyframes")
    page.locator("#field-keyframes").set_input_files([picture(colour) for colour in ("red", "green", "blue")])
    fill(page, PROMPT, **QUICK)
    page.get_by_label("Time of keyframe 2").press("ArrowRight")
    create(page)
    expect(page.locator(".card")).to_have_count(1)
    page.get_by_role("button", name="Remove keyframe 2").click()
    create(page)
    expect(page.locator(".card")).to_have_count(2)
    assert [[keyframe["frame"] for keyframe in job.record["keyframes"]] for job in jobs(server)] == [[0, 8], [0, 5, 8]]


DROP = """types => {
  const transfer = new DataTransfer();
  for (const type of types) transfer.items.add(new File(["x"], type.replace("/", "."), { type }));
  document.body.dispatchEvent(new DragEvent("drop", { dataTransfer: transfer, bubbles: true, cancelable: true }));
}"""


def without_controls(route: Any) -> None:
    """Answers with the catalogue of a server whose model has no LoRA that follows a video."""
    models = route.fetch().json()
    models["data"][0]["abilities"]["control"], models["data"][0]["loras"] = ["tracks"], []
    route.fulfill(json=models)


@pytest.mark.slow
def test_dropped_files_choose_their_task_among_those_that_the_model_can_do(page: Any) -> None:
    for types, task in ((["image/png"], "Image"), (["image/png", "image/jpeg"], "Keyframes"), (["video/mp4"], "Follow a video")):
        page.evaluate(DROP, types)
        expect(page.get_by_role("radio", name=task, exact=True)).to_be_checked()
    choose(page, "Optical flow")
    page.evaluate(DROP, ["video/mp4"])
    expect(page.get_by_role("radio", name="Optical flow", exact=True)).to_be_checked()
    choose(page, "Text")
    page.route("**/v1/models", without_controls)
    page.reload()
    expect(page.get_by_role("radio", name="Draw a path")).to_have_count(1)
    assert page.get_by_role("radio", name="Follow a video").count() == 0
    page.evaluate(DROP, ["video/mp4"])
    expect(page.get_by_role("radio", name="Retake", exact=True)).to_be_checked()


@pytest.mark.slow
def test_a_file_that_is_no_image_is_refused_at_its_field(page: Any) -> None:
    choose(page, "Image")
    page.locator("#field-input_reference").set_input_files([{"name": "no.png", "mimeType": "image/png", "buffer": b"no picture"}])
    expect(page.locator("#field-input_reference-fault")).to_contain_text("“First frame”")


@pytest.fixture
def run_code(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Runs what the page shows under "Use it from code" as its reader would, in a folder with `green.png`."""
    (tmp_path / "green.png").write_bytes(picture("green")["buffer"])
    monkeypatch.chdir(tmp_path)
    for name, value in {"AIPROD_API_KEY": "ap_0", "no_proxy": "127.0.0.1"}.items():
        monkeypatch.setenv(name, value)

    def run_code(code: str, language: str) -> None:
        if language.startswith("Python"):
            exec(code, {})
        else:
            command = ["sh", "-c"] if language == "curl" else ["node", "--input-type=module", "-e"]
            subprocess.run([*command, code], check=True, timeout=60)

    return run_code


@pytest.mark.filterwarnings("ignore:The Sora API:DeprecationWarning")  # of OpenAI's own service
@pytest.mark.parametrize("language", slow_but(["curl", "Python, openai", "Python, aiprod_client", "JavaScript"], "curl"))
def test_the_code_that_is_copied_makes_the_video(open_page: Open, server: Server, run_code: Any, language: str) -> None:
    if (program := {"curl": "curl", "JavaScript": "node"}.get(language)) and shutil.which(program) is None:
        pytest.skip(f"there is no {program} here")
    if "openai" in language:
        pytest.importorskip("openai")
    page = open_page(server.url)
    page.locator("summary", has_text="Guidance").click()
    page.get_by_label("Skip guidance").check()
    page.locator("#field-skip_guidance-scale").fill("1.5")
    page.locator("#field-skip_guidance-blocks").fill("0")
    fill(page, 'a ball that\'s "big" bounces', seed=3, **QUICK)
    choose(page, "Image")
    page.locator("#field-input_reference").set_input_files([picture("green")])
    page.locator("summary", has_text="Use it from code").click()
    choose(page, language)
    run_code(page.locator("pre").inner_text(), language)
    assert Path("video.mp4").read_bytes()[4:8] == b"ftyp"
    (job,) = jobs(server)
    request = job.record
    assert (request["prompt"], request["num_frames"], request["seed"]) == ('a ball that\'s "big" bounces', 9, 3)
    assert request["skip_guidance"] == {"scale": 1.5, "blocks": [0]}
    assert request["image"] is not None


@pytest.mark.skipif(shutil.which("curl") is None, reason="there is no curl here")
@pytest.mark.slow
def test_curl_sends_every_text_and_file_as_it_was_given(open_page: Open, server: Server, run_code: Any) -> None:
    name, tricky = 'a;b "c", d.png', '"Go" says a ball; it\'s $HOME, `ls` \\ and\na second line'
    for file, text in (("notes.txt", b"a secret"), (name, picture("green")["buffer"])):
        Path(file).write_bytes(text)
    page = open_page(server.url)
    page.locator("summary", has_text="Use it from code").click()

    def sent(prompt: str) -> tuple[str, bool]:
        fill(page, prompt, **QUICK)
        run_code(page.locator("pre").inner_text(), "curl")
        record = jobs(server)[0].record
        return record["prompt"], record["image"] is not None

    assert sent(tricky) == (tricky, False)
    choose(page, "Image")
    page.locator("#field-input_reference").set_input_files([{**picture("green"), "name": name}])
    for prompt in (tricky, "<notes.txt", "@notes.txt"):
        assert sent(prompt) == (prompt, True)


@pytest.mark.filterwarnings("ignore:The Sora API:DeprecationWarning")
@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("node")), reason="there is no curl or no node here")
@pytest.mark.parametrize("task", slow_but(["Image", "Text"], "Image"))
def test_all_code_sends_the_pages_request_with_its_files_line_breaks_and_empty_texts(open_page: Open, run_code: Any, task: str) -> None:
    pytest.importorskip("openai")
    vace = describe_model("vace", next(kind for kind in KINDS if kind.title == "Wan VACE"))
    clip = {"name": "clip.mp4", "mimeType": "video/mp4", "buffer": footage()}
    files = {
        "Image": {"input_reference": picture("green"), "last_frame": picture("red")},
        "Text": {"reference_video": clip, "mask": picture("white", size=(64, 64))},
    }
    with drawing_server(reader=RequestReader({"vace": vace}), step_seconds=0) as server:
        page = open_page(server.url)
        choose(page, task)
        page.locator("[data-path=reference_images] .add").click()
        for field, file in {**files[task], "reference_images-0-image_url": picture("blue")}.items():
            page.locator(f"#field-{field}").set_input_files(file)
            Path(file["name"]).write_bytes(file["buffer"])
        for section in ("Guidance", "Use it from code"):
            page.locator("summary", has_text=section).click()
        page.get_by_label("No negative prompt").check()
        fill(page, "a ball\nbounces", seed=3, seconds=0.3, num_inference_steps=2)
        with page.expect_response("**/v1/videos") as answer:
            create(page)
        assert answer.value.ok, answer.value.text()
        (sent,) = jobs(server)
        assert (sent.record["prompt"], sent.record["negative_prompt"]) == ("a ball\nbounces", "")
        for language in ("curl", "Python, openai", "Python, aiprod_client", "JavaScript"):
            choose(page, language)
            run_code(page.locator("pre").inner_text(), language)
        assert [job.record for job in jobs(server)] == [sent.record] * 5


@pytest.mark.skipif(shutil.which("curl") is None, reason="there is no curl here")
@pytest.mark.slow
def test_the_code_of_a_drawn_path_makes_its_first_frame_and_then_the_video(open_page: Open, server: Server, run_code: Any) -> None:
    page = open_page(server.url)
    choose(page, "Draw a path")
    fill(page, PROMPT, seconds=0.5, seed=3)
    page.get_by_role("button", name="Add a straight path").click()
    page.locator("summary", has_text="Use it from code").click()
    run_code(page.locator("pre").inner_text(), "curl")
    page.get_by_role("button", name="Create only the first frame").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="from-the-prompt.png").click()
    download.value.save_as("from-the-prompt.png")
    run_code(page.locator("pre").inner_text(), "curl")
    ask_for(page, PROMPT)
    video, by_code, frame, frame_by_code = (job.record for job in jobs(server))
    assert (by_code, frame_by_code) == (video, frame)
