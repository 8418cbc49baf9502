"""ComfyUI's nodes, loaded as ComfyUI loads them, against the real API."""

import asyncio
import socket
import sys
import tomllib
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import torch

from testbed.servers.api import FILES, VIDEO, make_api
from tests.support.bodies import footage, picture
from tests.support.comfyui.loaded import PACK, load, run
from tests.support.scripted import Answer, json_answer
from tests.support.served import Server, serving


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The real API, whose worker draws nothing but previews."""
    files = {**FILES, "thumbnail": ("image/webp", picture())}
    with serving(make_api(tmp_path_factory.mktemp("data")), draw=lambda request: files) as server:
        yield server


@pytest.fixture
def comfy(api: Server, monkeypatch: pytest.MonkeyPatch) -> Any:
    """The pack in a ComfyUI that was just started: nothing is remembered."""
    api.received = []
    monkeypatch.setenv("AIPROD_SERVER", api.url)
    return load(monkeypatch)


def created(api: Server) -> list[dict[str, Any]]:
    return api.bodies("POST /v1/videos")


def test_the_nodes_offer_what_the_server_has(comfy: Any) -> None:
    inputs = {each.id: each for each in comfy.video.define_schema().inputs}
    assert {"default", "miniature", "miniature/distilled"} <= set(inputs["model"].options)
    assert inputs["control"].options == ["default", "canny", "depth", "detail", "flow", "pose"]
    assert [each.kind for each in comfy.video.define_schema().outputs] == ["VIDEO"]
    name, *_ = comfy.lora.define_schema().inputs
    assert name.options and "canny" not in name.options
    assert not [name for name in inputs if "key" in name or "url" in name or "server" in name]  # they would be saved in every file


def test_pipelines_that_the_node_cannot_run_are_not_offered(comfy: Any) -> None:
    offered = {name.removeprefix("miniature/") for name in comfy.video.define_schema().inputs[1].options}
    assert {"ic_lora", "optical_flow"} <= offered
    assert offered.isdisjoint({"text_to_audio", "audio_to_video", "keyframe_interpolation", "retake"})


def test_one_side_alone_gets_the_models_other_side(comfy: Any, api: Server) -> None:
    run(comfy, width=64)
    run(comfy, height=64)
    assert [(body["width"], body["height"]) for body in created(api)] == [(64, 128), (128, 64)]


def test_one_side_beside_an_image_keeps_the_planned_proportions(comfy: Any, api: Server) -> None:
    run(comfy, width=64, picture=torch.ones(1, 32, 32, 3))
    assert [(body["width"], body["height"]) for body in created(api)] == [(64, 64)]


def test_a_workflow_can_allow_what_the_server_refuses_as_partial(comfy: Any, api: Server) -> None:
    assert comfy.video.define_schema().inputs[-1].id == "allow_partial"  # saved workflows have their values by position
    media = {"picture": torch.ones(1, 64, 32, 3), "reference": comfy.module.InputImpl.VideoFromFile(BytesIO(footage()))}
    with pytest.raises(comfy.server.ServerError, match="allow_partial"):
        run(comfy, **media, allow_partial=False)
    assert run(comfy, **media, allow_partial=True)
    assert "allow_partial" not in created(api)[0]  # older servers do not know it


def test_a_lora_node_without_a_choice_adds_none(comfy: Any) -> None:
    assert comfy.lora.execute("default", 1.0, (("film", 0.5),)).args == ((("film", 0.5),),)


def test_the_servers_warnings_are_logged(comfy: Any, caplog: pytest.LogCaptureFixture) -> None:
    run(comfy, frames=10)
    assert "AIPROD: num_frames: 10 became 9" in caplog.text


@pytest.mark.parametrize("call", ["POST /v1/videos", "GET /v1/videos/"], ids=["while it asks", "while it waits"])
def test_a_node_whose_task_comfyui_cancels_cancels_its_job(call: str, comfy: Any, api: Server) -> None:
    async def end_workflow() -> None:
        """As ComfyUI's `asyncio.run` does with the nodes that still run."""
        _ = asyncio.create_task(comfy.video.execute(f"wait for {call}", "default", 0, 0, 0, 1))  # noqa: RUF006
        while not any(each.startswith(call) for each in api.calls):
            await asyncio.sleep(0)

    asyncio.run(end_workflow())
    jobs = api.api.client().get("/v1/videos?limit=100").json()["data"]
    assert [job["status"] for job in jobs if job["prompt"] == f"wait for {call}"] == ["cancelled"]


def test_a_job_is_cancelled_though_comfyui_ends_the_node_that_cancels_it(comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = comfy.server._ask

    async def be_ended(http: Any, method: str, url: str, **options: Any) -> Any:
        if url.endswith("/cancel"):
            monkeypatch.setattr(comfy.server, "_ask", ask)
            raise asyncio.CancelledError
        return await ask(http, method, url, **options)

    monkeypatch.setattr(comfy.server, "_ask", be_ended)
    comfy.cancel.pressed.set()
    with pytest.raises(asyncio.CancelledError):
        run(comfy, "wait for both")
    jobs = api.api.client().get("/v1/videos?limit=100").json()["data"]
    assert [job["status"] for job in jobs if job["prompt"] == "wait for both"] == ["cancelled"]


def test_a_server_that_is_not_there_is_named(comfy: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # and does not listen
        monkeypatch.setenv("AIPROD_SERVER", url := f"http://127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(comfy.server.ServerError, match=rf"{url} does not answer.*AIPROD_SERVER"):
            run(comfy)


def test_paths_are_drawn_and_so_not_offered_to_follow_in_a_video(comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    lora = {"name": "motion-track", "control": "tracks", "fault": None}
    model = {"id": "ltx2", "pipelines": {}, "loras": [lora], "abilities": {"control": ["motion-track", "pose", "tracks"]}}
    monkeypatch.setitem(api.answers, "GET /v1/models", json_answer({"data": [model]}))
    (control,) = (each for each in comfy.video.define_schema().inputs if each.id == "control")
    assert control.options == ["default", "pose"]


def test_everything_that_is_connected_reaches_the_server(comfy: Any, api: Server) -> None:
    follow = sys.modules["comfy_api.latest"].VideoFromFile(BytesIO(footage(128, 128, num_frames=33)))
    given: dict[str, Any] = {"width": 128, "height": 128, "frames": 33, "picture": torch.ones(1, 64, 64, 3)}
    (loras,) = comfy.lora.execute("distilled", 0.5).args
    assert run(comfy, **given, reference=follow, control="canny") == VIDEO
    assert run(comfy, **given, model="miniature/ti2vid_one_stage", loras=loras) == VIDEO
    following, styled = created(api)
    assert following["control"] == "canny" and following["reference_video"]["video_url"].startswith("data:video/mp4;base64,")
    assert following["input_reference"]["image_url"].startswith("data:image/png;base64,iVBOR") and following["num_frames"] == 33
    assert (styled["model"], styled["loras"], styled["width"]) == ("miniature/ti2vid_one_stage", [{"name": "distilled", "scale": 0.5}], 128)


def test_a_job_goes_on_when_comfyui_restarts(comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    class Killed(BaseException):
        pass

    async def die(*given: Any) -> None:
        raise Killed

    monkeypatch.setattr(comfy.server, "_preview", die)
    with pytest.raises(Killed):
        run(comfy, "wait for it", seed=2)
    monkeypatch.undo()
    monkeypatch.setenv("AIPROD_SERVER", api.url)
    again = load(monkeypatch)
    again.cancel.pressed.set()  # so that it ends: the job waits until then
    with pytest.raises(again.cancel.InterruptProcessingException):
        run(again, "wait for it", seed=2)
    (job,) = [job for job in api.api.client().get("/v1/videos").json()["data"] if job["prompt"] == "wait for it"]
    assert job["status"] == "cancelled" and len(created(api)) == 2


def test_a_workflow_can_be_cancelled_while_the_server_is_away(comfy: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = comfy.server._ask

    async def be_away(http: Any, method: str, url: str, **options: Any) -> Any:
        if not url.endswith("/videos"):
            raise aiohttp.ClientConnectionError("refused")
        return await ask(http, method, url, **options)

    monkeypatch.setattr(comfy.server, "_ask", be_away)
    comfy.cancel.pressed.set()
    with pytest.raises(comfy.cancel.InterruptProcessingException):
        run(comfy, seed=4)


def test_a_job_that_has_ended_is_made_anew_since_the_weights_may_have_changed(comfy: Any, api: Server) -> None:
    for _ in range(2):
        assert run(comfy, seed=3) == VIDEO
        with pytest.raises(comfy.server.ServerError, match="the worker was lost three times"):
            run(comfy, "fail please", seed=3)
    prompts = [job["prompt"] for job in api.api.client().get("/v1/videos?limit=100").json()["data"]]
    assert prompts.count("fail please") == 2 and sum(body["seed"] == 3 for body in created(api)) == 6


def test_what_the_server_refuses_is_said_in_its_words(comfy: Any) -> None:
    with pytest.raises(comfy.server.ServerError, match=r"^AIPROD: model 'gone'.*miniature$"):
        run(comfy, model="gone")


def test_without_a_server_workflows_still_load(comfy: Any, monkeypatch: pytest.MonkeyPatch, api: Server) -> None:
    monkeypatch.setenv("AIPROD_SERVER", f"{api.url}/nothing/here")
    again = load(monkeypatch)
    assert again.video.define_schema().inputs[1].options == ["default"] and again.video.validate_inputs(model="miniature") is True


def test_a_damaged_file_of_settings_is_named_and_workflows_still_load(comfy: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "settings.json").write_text("server: http://gpu-box:8000")
    monkeypatch.setattr(comfy.server, "SETTINGS", tmp_path / "settings.json")
    assert comfy.video.define_schema().inputs[1].options == ["default"]
    with pytest.raises(comfy.server.ServerError, match=r"settings\.json is no JSON object; write"):
        run(comfy)


@pytest.mark.parametrize("listed", [{"data": [{"id": "Qwen/Qwen3-8B", "object": "model"}]}, {"models": []}, []], ids=str)
def test_the_nodes_load_when_another_program_has_the_address(listed: Any, comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(api.answers, "GET /v1/models", json_answer(listed))
    assert comfy.video.define_schema().inputs[1].options == comfy.lora.define_schema().inputs[0].options == ["default"]


def test_an_address_may_end_in_v1_and_must_be_a_url(comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AIPROD_SERVER", f"{api.url}/v1/")
    assert run(comfy) == VIDEO
    monkeypatch.setenv("AIPROD_SERVER", api.url.removeprefix("http://"))
    with pytest.raises(comfy.server.ServerError, match="write it as http://"):
        run(comfy)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_settings_are_read_as_windows_writes_them(encoding: str, comfy: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "settings.json").write_text('{"api_key": "mine"}', encoding=encoding)
    monkeypatch.setattr(comfy.server, "SETTINGS", tmp_path / "settings.json")
    monkeypatch.delenv("AIPROD_API_KEY", raising=False)
    assert comfy.server.Address.read().headers == {"Authorization": "Bearer mine"}


def test_a_node_outlasts_the_rate_limit_and_logs_what_comes_with_the_video(
    comfy: Any, api: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    queued = {"id": "it", "status": "queued", "progress": 0, "warnings": ["early"]}
    made = {**queued, "status": "completed", "warnings": ["early", "late"], "findings": [{"text": "noticed"}]}
    limited = Answer(b'{"detail": "rate limit reached"}', 429)
    answers = {
        "POST /v1/videos": json_answer(queued),
        "GET /v1/videos/it": [limited, json_answer(made)],
        "GET /v1/videos/it/content": [limited, limited, limited, Answer(VIDEO)],  # the first two are asked for previews
    }
    monkeypatch.setattr(api, "answers", answers)
    assert run(comfy) == VIDEO
    assert [text for text in caplog.messages if text.startswith("AIPROD")] == ["AIPROD: early", "AIPROD: late", "AIPROD: noticed"]


def test_the_registry_finds_what_it_demands() -> None:
    project = tomllib.loads((PACK / "pyproject.toml").read_text(encoding="utf-8"))
    assert {"name", "version", "urls"} <= project["project"].keys() and "PublisherId" in project["tool"]["comfy"]
    assert project["project"]["dependencies"] == [] and "comfyui" not in project["project"]["name"].lower()


def test_a_batch_of_images_is_refused_unless_its_first_is_allowed(comfy: Any, api: Server) -> None:
    with pytest.raises(ValueError, match=r"batch of 3 images.*ImageFromBatch.*allow_partial"):
        run(comfy, picture=torch.ones(3, 64, 64, 3))
    assert not created(api)
    assert run(comfy, picture=torch.ones(3, 64, 64, 3), allow_partial=True)


def test_chained_shots_and_music_are_one_request_for_a_film(comfy: Any, api: Server) -> None:
    usual = {"model": "default", "frames": 0, "continues": False, "fade_seconds": 0.0}
    (first,) = comfy.shot.execute("a red ball", **usual).args
    (shots,) = comfy.shot.execute("a blue ball", **usual | {"continues": True}, before=first).args
    assert run(comfy, "", shots=shots, sound={"waveform": torch.zeros(1, 2, 8000), "sample_rate": 8000})
    (body,) = created(api)
    assert body["shots"] == [{"prompt": "a red ball"}, {"prompt": "a blue ball", "continues": True}]
    assert body["sound"]["audio_url"].startswith("data:audio/wav")
