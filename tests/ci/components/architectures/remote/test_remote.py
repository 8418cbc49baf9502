"""Models on other servers: a video is asked for once, whatever ends meanwhile, and what the server says comes back."""

import socket
import threading
import time
from collections.abc import Iterator
from io import BytesIO
from typing import Any

import pytest
import torch
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.architectures.remote import engine as module
from aiprod_components.architectures.remote.engines import ENGINES
from aiprod_components.errors import CancelledError, ConfigError, EngineError, InvalidRequestError, UnavailableError
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request, load_request
from aiprod_components.stages import make_stage
from aiprod_components.values import InputImage
from deployments.config.serve_config import check_config
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import picture
from tests.support.components.architectures.remote.asking import ASKED, Notes, Then, Until, family_at, make, start, until
from tests.support.components.architectures.remote.engines import STAND_INS, VIDEO, FastVideo, SglangDiffusion, VllmOmni, running
from tests.support.graph import ROOT
from tests.support.scripted import Answer
from tests.support.served import Server


@pytest.fixture
def engine() -> VllmOmni:
    return VllmOmni()


@pytest.fixture
def server(engine: VllmOmni) -> Iterator[Server]:
    with running(engine) as server:
        yield server


@pytest.mark.parametrize("name", ENGINES)
def test_a_request_reaches_each_server_in_its_own_words_and_its_file_comes_back(name: str) -> None:
    engine = STAND_INS[name]()
    with running(engine) as server:
        family = family_at(server.url, engine=name, model="MiniMax-H3")
        video = make(family, num_inference_steps=8, guidance_scale=4, image={"picture": InputImage(picture())})
        with pytest.raises(EngineError, match=f"^h3's server: {engine.reason}$"):
            make(family, prompt="fail please")
    assert video.data == VIDEO and (video.shape.num_frames, video.shape.width, video.shape.frame_rate) == (9, 64, 16)
    asked, _ = engine.asked
    first = Image.open(BytesIO(asked.pop(engine.picture)))
    assert (first.format, first.size, first.getpixel((0, 0))) == ("PNG", (64, 64), (255, 0, 0))
    assert asked == {
        "prompt": "a red ball",
        "model": "MiniMax-H3",
        "size": "64x64",
        "num_frames": 9,
        "fps": 16,
        "seed": 3,
        "num_inference_steps": 8,
        "guidance_scale": 4,
    }


@pytest.mark.parametrize("name", ENGINES)
def test_an_empty_negative_prompt_replaces_the_servers_own(name: str) -> None:
    engine = STAND_INS[name]()
    with running(engine) as server:
        family = family_at(server.url, engine=name)
        for fields in ({}, {"negative_prompt": ""}, {"negative_prompt": "blurry"}):
            body = Body({"prompt": "a red ball", "size": "64x64", "num_frames": 9, **fields}, is_json=True)
            record, media = dump_request(RequestReader({"h3": family}).read(body).request)
            (step,) = load_request(record, media=media.__getitem__, family=family).plan(family).steps
            start(family).run(step.call, Until())
    assert [asked.get("negative_prompt") for asked in engine.asked] == [None, " ", "blurry"]


def test_a_stored_job_that_named_no_negative_prompt_keeps_the_servers_own() -> None:
    """Release 1476a61 stored an empty text for it."""
    family = family_at("http://h3")
    (step,) = load_request({**ASKED, "pipeline": "remote", "negative_prompt": ""}, media=bytes, family=family).plan(family).steps
    assert step.call.negative_prompt is None


def test_a_stage_that_is_killed_goes_on_waiting_for_the_same_video(engine: VllmOmni, server: Server) -> None:
    family, notes = family_at(server.url), Notes()
    with pytest.raises(KeyboardInterrupt):
        make(family, notes, Until(0), prompt="wait for it")
    engine.release.set()
    assert make(family, notes, prompt="wait for it").data == VIDEO
    assert len(engine.asked) == 1 and engine.ended == []


def test_progress_is_passed_on_and_never_falls(engine: VllmOmni, server: Server) -> None:
    percents = iter([10, 40, 30])

    def working(job: Any) -> Any:
        percent = next(percents, 100)
        return {**job, "status": "completed" if percent == 100 else "in_progress", "progress": percent}

    engine.record, progress = working, Until()
    assert make(family_at(server.url), progress=progress).data == VIDEO and progress.seen == [10, 40, 40]


def test_a_request_whose_answer_is_lost_is_not_sent_again(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "JOB_ID_WAIT_SECONDS", 0.05)
    notes = Notes()
    server.answers = {"POST /v1/videos": Answer(b"{}", headers={"content-length": "2"}, cut=0)}
    for _ in range(2):  # the second time by another process, which finds the first one's note
        with pytest.raises(EngineError, match=r"h3's server.*answer was lost"):
            make(family_at(server.url), notes)
    assert server.calls.count("POST /v1/videos") == 1


def test_a_video_that_a_restarted_server_has_lost_is_made_again(engine: VllmOmni, server: Server) -> None:
    family, notes = family_at(server.url), Notes()
    with pytest.raises(KeyboardInterrupt):
        make(family, notes, Until(0), prompt="wait for it")
    engine.jobs.clear()
    engine.release.set()
    assert make(family, notes, prompt="wait for it").data == VIDEO and len(engine.asked) == 2


def test_a_video_that_ends_fastvideo_twice_is_not_asked_for_again() -> None:
    with running(engine := FastVideo()) as server, pytest.raises(EngineError, match="ended 2 times"):
        make(family_at(server.url, engine="fastvideo"), prompt="crash please")
    assert len(engine.asked) == 2


@pytest.mark.parametrize(("options", "multiple"), [({}, 8), ({"engine": "fastvideo"}, 16), ({"size_multiple": 32}, 32)])
def test_a_size_is_rounded_to_what_the_server_can_make(options: dict[str, Any], multiple: int) -> None:
    body = Body({"prompt": "a red ball", "size": "1920x1080"}, is_json=True)
    planned = RequestReader({"h3": family_at("http://h3", **options)}).read(body)
    height = planned.request.video.height
    assert height % multiple == 0 and abs(height - 1080) <= 8 and len(planned.warnings) == (multiple != 8)


def test_a_job_that_was_stored_with_a_size_that_the_server_cannot_make_gets_the_nearest() -> None:
    """Release 1476a61 took every multiple of 8."""
    family = family_at("http://h3", engine="sglang")
    (step,) = load_request({**ASKED, "pipeline": "remote", "height": 1080}, media=bytes, family=family).plan(family).steps
    assert step.call.video.height in (1072, 1088)


@pytest.mark.parametrize(("colour", "is_ignored"), [("black", False), ("red", True)])
def test_a_video_that_does_not_begin_with_its_image_says_so(colour: str, is_ignored: bool) -> None:
    file = BytesIO()
    first = Image.new("RGB", (64, 64), colour)
    first.paste((200, 200, 200), (8, 16, 24, 32))  # the square of every stand-in's video, which is on black
    first.save(file, "PNG")
    with running(FastVideo()) as server:
        video = make(family_at(server.url, engine="fastvideo"), image={"picture": InputImage(file.getvalue())})
    assert ("first_frame" in [finding.kind for finding in video.findings or ()]) is is_ignored


def test_a_note_that_cannot_be_taken_back_does_not_end_the_request(engine: VllmOmni, server: Server) -> None:
    """The server is full at first, and so nobody has begun the video."""

    class Stuck(Notes):
        def write(self, text: str) -> None:
            if not text:
                raise UnavailableError("the store is away")
            super().write(text)

    engine.jobs["video_1"] = {"id": "video_1", "prompt": "a red ball"}
    server.answers = {"POST /v1/videos": [Answer(b"{}", 503), Answer(b'{"id": "video_1"}')]}
    assert make(family_at(server.url), Stuck()).data == VIDEO


@pytest.mark.parametrize("call", ["POST /v1/videos", "GET /v1/videos/video_1", "GET /v1/videos/video_1/content"])
def test_a_server_gets_the_pause_that_it_asks_for_and_the_job_waits(call: str, server: Server) -> None:
    waits = iter(range(8))

    def wait() -> None:
        if call in server.calls and next(waits, None) is None:
            raise CancelledError("enough")

    server.answers = {call: Answer(b"{}", 429, {"retry-after": "600"})}
    with pytest.raises(CancelledError):
        make(family_at(server.url), progress=Then(wait))
    assert server.calls.count(call) == 1


def test_an_address_of_several_servers_is_noticed_before_a_video_is_made_twice(engine: VllmOmni, server: Server) -> None:
    server.answers = {"GET /v1/videos/video_1": Answer(b"{}", 404)}
    with pytest.raises(EngineError, match="one address leads to several servers"):
        make(family_at(server.url))
    assert len(engine.asked) == 1


def test_a_server_that_keeps_back_a_finished_video_is_not_asked_for_ever(
    engine: VllmOmni, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "MAX_UNREACHABLE_SECONDS", 0.05)
    server.answers = {"GET /v1/videos/video_1/content": Answer(b"{}", 503)}
    with pytest.raises(EngineError, match="server has not sent this video"):
        make(family_at(server.url))


@pytest.mark.parametrize("is_over", [True, False], ids=["by its client", "because another process goes on"])
def test_a_cancellation_ends_the_video_on_the_server_only_if_nobody_wants_it(is_over: bool, engine: VllmOmni, server: Server) -> None:
    notes = Notes()
    notes.over = is_over
    with pytest.raises(CancelledError):
        make(family_at(server.url), notes, Until(0, CancelledError), prompt="wait for it")
    assert engine.ended == (["video_1"] if is_over else [])


@pytest.mark.parametrize("name", ENGINES)
def test_a_failed_job_is_deleted_too(name: str) -> None:
    engine = STAND_INS[name]()
    with running(engine) as server, pytest.raises(EngineError):
        make(family_at(server.url, engine=name), Notes(over=True), prompt="fail please")
    assert engine.ended == ["video_1"]


@pytest.mark.parametrize("status", [409, 503])
def test_a_deletion_that_the_server_puts_off_is_sent_again(status: int, engine: VllmOmni, server: Server) -> None:
    server.answers = {"DELETE /v1/videos/video_1": Answer(b"{}", status)}
    assert make(family_at(server.url), Notes(over=True)).data == VIDEO
    server.answers = {}
    until(lambda: engine.ended)
    assert engine.jobs == {}


def test_a_deletion_that_is_refused_costs_no_video(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    server.answers = {"DELETE /v1/videos/video_1": Answer(b'{"detail": "Method Not Allowed"}', 405)}
    assert make(family_at(server.url), Notes(over=True)).data == VIDEO
    assert "job video_1 stays on" in caplog.text


def test_a_bucket_gets_no_key_and_one_that_is_closed_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("H3_KEY", "secret")
    engine = SglangDiffusion(key="secret")
    with running(engine) as server, running(VllmOmni()) as bucket:
        family, engine.bucket = family_at(server.url, engine="sglang", key_variable="H3_KEY"), bucket.url
        bucket.answers = {"GET /video_1.mp4": [Answer(b"", 503), Answer(VIDEO)], "GET /video_2.mp4": Answer(b"", 403)}
        assert make(family).data == VIDEO
        with pytest.raises(EngineError, match="bucket that answers 403"):
            make(family)
    assert not any("authorization" in received.headers for received in bucket.received)


@pytest.mark.parametrize(
    ("name", "fields", "said"),
    [
        ("vllm-omni", {"height": 4096}, "height must be at most 1080"),
        ("sglang", {"frame_rate": 23.976}, "fps: Input should be a valid integer"),
        ("tensorrt-llm", {"height": 4096}, "height must be at most 1080"),
    ],
)
def test_a_refusal_comes_back_in_the_servers_words(name: str, fields: dict[str, Any], said: str) -> None:
    with running(STAND_INS[name]()) as server, pytest.raises(EngineError) as raised:
        make(family_at(server.url, engine=name), **fields)
    assert raised.value.message == f"h3's server: {said}"


def test_the_key_comes_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    with running(VllmOmni(key="secret")) as server:
        family = family_at(server.url, key_variable="H3_KEY")
        with pytest.raises(ConfigError, match=r"\$H3_KEY is empty"):
            make(family)
        monkeypatch.setenv("H3_KEY", "another")
        with pytest.raises(EngineError, match=r"key \(401\).*\$H3_KEY"):
            make(family)
        monkeypatch.setenv("H3_KEY", "secret")
        assert make(family).data == VIDEO


def test_servers_share_the_videos_and_one_that_is_away_gets_none() -> None:
    engines = [VllmOmni(), VllmOmni(), VllmOmni()]
    engines[2].is_healthy = False
    with running(engines[0]) as one, running(engines[1]) as two, running(engines[2]) as sick, socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # and does not listen
        family = family_at(sick.url, one.url, two.url, f"http://127.0.0.1:{silent.getsockname()[1]}")
        (step,) = parse_request({**ASKED, "prompt": "wait for it"}, family=family).plan(family).steps
        stage = make_stage("engine", family, device=torch.device("cpu"))
        threads = [threading.Thread(target=stage.run_noted, args=(step.call, Until()), kwargs={"notes": Notes()}) for _ in range(4)]
        for thread in threads:
            thread.start()
        while sum(len(engine.asked) for engine in engines) < 2:
            time.sleep(0.01)
        time.sleep(0.1)  # for more than one place would allow
        maximum = [len(engine.asked) for engine in engines]
        for engine in engines:
            engine.release.set()
        for thread in threads:
            thread.join()
    assert maximum == [1, 1, 0] and sum(len(engine.asked) for engine in engines) == 4 and not engines[2].asked


def test_what_the_model_takes_is_listed_and_anything_else_refused_by_name() -> None:
    family = family_at("http://h3", defaults={"size": "1344x768", "num_frames": 124, "fps": 24.0})
    (model,) = list_models(RequestReader({"h3": family}))["data"]
    assert (model["title"], model["default_pipeline"], model["defaults"]["num_frames"]) == ("h3 on vLLM-Omni", "remote", 124)
    assert model["defaults"]["num_inference_steps"] is None and "loras" not in model["pipelines"]["remote"]["fields"]["properties"]
    for field, value in {"loras": ({"name": "film"},), "sampler": "heun"}.items():
        with pytest.raises(InvalidRequestError, match=f"^{field}"):
            parse_request({"prompt": "a red ball", field: value}, family=family)


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"url": "vllm-omni:8000"}, "url is 'vllm-omni:8000'"),
        ({"url": "http://me:secret@h3/v1"}, r"^url is 'http://…@h3/v1'"),
        ({"url": "http://h3/v1", "engine": "vllm"}, "engine is 'vllm'; say what answers at h3's url: vllm-omni"),
        (
            {"url": "http://h3/v1", "engine": "vllm-omni", "key_variable": "sk-123"},
            "key_variable must be the name of",
        ),
        ({"url": "http://h3/v1", "watermark": "visible"}, "watermark is for models that are served here"),
        ({"url": "http://h3/v1", "depth_estimator": "/depth"}, "depth_estimator is for models that are served here"),
        ({"engine": "vllm-omni"}, "url is missing"),
    ],
)
def test_options_that_cannot_be_are_named(options: dict[str, Any], said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        make_family("h3", **options)


def test_the_example_is_accepted_and_has_every_engine() -> None:
    config = check_config(ROOT / "examples/other-engines.yaml")
    assert {application["args"].get("engine") for application in config["applications"]} == {None, *ENGINES}


@pytest.mark.parametrize("field", ["prompt", "negative_prompt"])
def test_a_prompt_that_the_server_may_cut_is_refused_unless_its_model_is_known_to_read_it(field: str) -> None:
    def read(fields: dict[str, Any], **options: Any) -> Any:
        family = family_at("http://127.0.0.1:1", **options)
        return RequestReader({"h3": family}).read(Body({"prompt": "a ball", field: "a red ball " * 300, **fields}, is_json=True))

    with pytest.raises(InvalidRequestError, match=rf"{field}: .*prompt_bytes.*3300.*allow_partial"):
        read({})
    assert read({"allow_partial": True}).losses
    assert not read({}, prompt_bytes=3300).warnings
