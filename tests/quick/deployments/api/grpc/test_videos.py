"""each RPC, over a socket: messages become the bodies that HTTP would have read, and what HTTP says becomes messages"""

import math
import shutil
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict

from aiprod_client.errors import AiprodClientError
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.settings import Keyframe, VideoSettings
from aiprod_client.video_pb2 import CreateVideoRequest, DownloadVideoRequest, EditVideoRequest, ExtendVideoRequest, Video
from aiprod_components.lora.trained import publish
from deployments.api.proto.messages import read_body
from deployments.service.catalogue import describe_plan
from deployments.service.documents import videos
from deployments.service.parsing.body import MAX_BYTES, MAX_VALUES
from testbed.servers.api import FAMILY, FILES, VIDEO, Api, make_api
from tests.support.bodies import footage, picture
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.serving import serving_grpc

BALL = ask_for("a red ball")


@pytest.fixture(scope="module")
def video_id(client: GrpcClient) -> str:
    """A finished video."""
    return finished(client)


def test_a_video_says_all_that_http_says_of_it(client: GrpcClient, api: Api) -> None:
    video_id = finished(client, ask_for("a red ball", VideoSettings(size="128x64", num_frames=17, seed=2**63 - 1)))
    said = MessageToDict(client.get(video_id), preserving_proto_field_name=True, always_print_fields_with_no_presence=True)
    shown = {name: value for name, value in api.client().get(f"/v1/videos/{video_id}").json().items() if value is not None}
    assert (said.pop("input_video_ids"), said.pop("waiting_for")) == ([], [])  # HTTP leaves these out if they are empty
    assert said.keys() == shown.keys() - {"object"}
    assert [line["step"] for line in said["stages"]] == [line["step"] for line in shown["stages"]]
    whole = {name for name, value in shown.items() if type(value) is int and name != "progress"}  # 64 bits are texts in JSON
    others = said.keys() - whole - {"stages", "status"}
    assert {name: int(said[name]) for name in whole} == {name: shown[name] for name in whole}
    assert {name: said[name] for name in others} == {name: shown[name] for name in others}
    assert shown["size"] == "128x64" and shown["seed"] == 2**63 - 1 and said["status"] == "COMPLETED"


def test_a_video_also_has_the_fields_that_http_gives_only_some_videos() -> None:
    assert videos.Video.__optional_keys__ <= set(Video.DESCRIPTOR.fields_by_name)


def test_a_remix_takes_a_deadline_and_shows_it(client: GrpcClient, video_id: str) -> None:
    assert client.remix(video_id, "a star", deadline_seconds=90).deadline_seconds == 90


def test_a_request_becomes_the_body_that_http_would_have_read() -> None:
    settings = VideoSettings(
        num_frames=17,
        guidance_scale=3.0,
        image=picture(),
        keyframes=(Keyframe(picture(), 8),),
        more={"priority": 5, "next_prompts": ["it rains"], "double_frame_rate": False},
    )
    request = ask_for("a red ball", settings)
    request.settings["image_strength"] = 0.5
    request.settings["flow_guidance"] = None
    body = read_body(request)
    assert body.is_json and body.files == {"input_reference": picture()}
    assert body.fields["keyframes"][0].pop("image_url").startswith("data:image/png;base64,")
    assert body.fields == {
        "prompt": "a red ball",
        "num_frames": 17,
        "guidance_scale": 3.0,
        "priority": 5,
        "keyframes": [{"frame": 8}],
        "next_prompts": ["it rains"],
        "double_frame_rate": False,
        "image_strength": 0.5,
        "flow_guidance": None,
    }
    assert type(body.fields["keyframes"][0]["frame"]) is int and type(body.fields["image_strength"]) is float


def test_what_is_not_set_is_not_in_the_body(client: GrpcClient) -> None:
    assert read_body(CreateVideoRequest(prompt="a red ball", seed=0)).fields == {"prompt": "a red ball", "seed": 0}
    with pytest.raises(AiprodClientError, match="prompt is required"):
        client.create(CreateVideoRequest())


def test_a_number_that_no_json_integer_is_stays_what_it_is() -> None:
    request = ask_for("a red ball")
    request.settings.update({"a": 2.0**53, "b": 2.0**60, "c": -0.5, "d": math.inf})
    fields = read_body(request).fields
    assert [fields[name] for name in "abcd"] == [2**53, 2.0**60, -0.5, math.inf]
    assert [type(fields[name]) for name in "abcd"] == [int, float, float, float]


@pytest.mark.parametrize(
    ("request_", "param"),
    [
        (CreateVideoRequest(prompt="x", settings={"prompt": "y"}), "prompt"),
        (CreateVideoRequest(prompt="x", settings={"input_reference": {}}, files={"input_reference": b""}), "input_reference"),
        (CreateVideoRequest(prompt="x", files={"prompt": b"y"}), "prompt"),
        (CreateVideoRequest(prompt="x", settings={"list": [{}] * (MAX_VALUES + 1)}), "settings"),
        (CreateVideoRequest(prompt="x", settings={"list": [[1] * 1000, [[2] * 1000]]}), "settings"),
        (CreateVideoRequest(prompt="x", files={str(number): b"" for number in range(MAX_VALUES + 1)}), "files"),
        (CreateVideoRequest(prompt="x", files={"input_reference": bytes(MAX_BYTES)}), None),
        (CreateVideoRequest(prompt="x", num_frames=30, settings={"strict": True}), "num_frames"),
        (CreateVideoRequest(prompt="x", seconds=math.nan), "seconds"),
        (CreateVideoRequest(prompt="x", settings={"no_such_field": 1}), "no_such_field"),
        (CreateVideoRequest(prompt="x", files={"no_such_file": b"y"}), "no_such_file"),
    ],
)
def test_what_cannot_be_met_is_refused_by_name(client: GrpcClient, request_: CreateVideoRequest, param: str | None) -> None:
    with pytest.raises(AiprodClientError) as told:
        client.create(request_)
    assert (told.value.status, told.value.code, told.value.param) == (400, "invalid_request", param)


def test_the_same_key_and_request_are_the_same_video(client: GrpcClient) -> None:
    settings = VideoSettings(more={"loras": [], "next_prompts": [], "double_frame_rate": False})
    first = client.create(ask_for("a red ball", settings), idempotency_key="key")
    assert client.create(ask_for("a red ball", settings), idempotency_key="key").id == first.id
    with pytest.raises(AiprodClientError) as told:
        client.create(BALL, idempotency_key="key")
    assert told.value.code == "idempotency_mismatch"


def test_a_watched_video_shows_its_step_and_a_preview(client: GrpcClient) -> None:
    video_id = client.create(ask_for("wait for a red ball")).id
    current, preview = None, None
    for event in client.watch(video_id):
        current = event.video.current if event.video.current.step == "draft" else current
        preview = event.preview if event.WhichOneof("event") == "preview" else preview
        if current and preview:
            break
    assert current is not None and (current.stage, current.done, current.total) == ("denoiser", 0, 1)
    assert preview is not None and (preview.data, preview.media_type) == (FILES["thumbnail"][1], "image/webp")
    client.cancel(video_id)


def test_generating_tells_what_happens_and_sends_the_file(client: GrpcClient) -> None:
    events = list(client.generate(BALL))
    kinds = [event.WhichOneof("event") for event in events]
    assert kinds[-4:] == ["video", "chunk", "chunk", "chunk"] and events[-4].video.status == Video.COMPLETED
    assert b"".join(event.chunk.data for event in events) == VIDEO


def test_a_file_comes_in_chunks_that_say_where_they_belong(client: GrpcClient, video_id: str) -> None:
    chunks = list(client.chunks(DownloadVideoRequest(id=video_id)))
    assert [(chunk.offset, len(chunk.data)) for chunk in chunks] == [(0, 262144), (262144, 262144), (524288, 115712)]
    assert {(chunk.size, chunk.media_type) for chunk in chunks} == {(len(VIDEO), "video/mp4")}
    assert len({chunk.etag for chunk in chunks}) == 1
    assert client.download(video_id) == VIDEO and client.download(video_id, variant="thumbnail") == FILES["thumbnail"][1]


def test_a_part_of_a_file_is_that_part(client: GrpcClient, video_id: str) -> None:
    for offset, length, end in ((1, None, 640000), (262143, 3, 262146), (639999, 9, 640000), (640000, None, 640000), (5, 0, 5)):
        chunks = list(client.chunks(DownloadVideoRequest(id=video_id, offset=offset, length=length)))
        assert b"".join(chunk.data for chunk in chunks) == VIDEO[offset:end]
        assert (chunks[0].offset, chunks[0].size) == (offset, len(VIDEO))
    for offset, length, field in ((-1, None, "offset"), (640001, None, "offset"), (0, -1, "length")):
        with pytest.raises(AiprodClientError) as told:
            list(client.chunks(DownloadVideoRequest(id=video_id, offset=offset, length=length)))
        assert told.value.param == field and told.value.is_bad_input


def test_an_empty_file_is_one_empty_chunk(tmp_path: Path) -> None:
    add_empty_database(tmp_path)
    api = make_api(tmp_path)
    with serving_grpc(api) as target, GrpcClient(target) as client:
        video_id = client.create(BALL).id
        api.finish(api.claim(), {"video": ("video/mp4", b"")})
        (chunk,) = client.chunks(DownloadVideoRequest(id=video_id))
    assert (chunk.data, chunk.size, chunk.media_type) == (b"", 0, "video/mp4")


def test_all_videos_are_listed_page_by_page(tmp_path: Path) -> None:
    add_empty_database(tmp_path)
    with serving_grpc(make_api(tmp_path)) as target, GrpcClient(target) as client:
        assert list(client.videos()) == []
        made = [client.create(BALL).id for _ in range(5)]
        assert [video.id for video in client.videos(page=2)] == made[::-1]
        assert [video.id for video in client.videos(order="asc", page=2)] == made


def test_a_cancelled_video_is_cancelled_and_a_deleted_one_is_gone(client: GrpcClient) -> None:
    video = client.create(ask_for("wait for a red ball"))
    assert client.cancel(video.id).status == Video.CANCELLED and client.get(video.id).status == Video.CANCELLED
    client.delete(video.id)
    with pytest.raises(AiprodClientError) as told:
        client.get(video.id)
    assert (told.value.code, told.value.status) == ("not_found", 404)


def test_a_video_is_remixed_edited_and_extended(client: GrpcClient) -> None:
    source = finished(client, ask_for("a red ball", VideoSettings(seed=7, num_frames=9)))
    remix = client.remix(source, "a blue ball")
    assert (remix.prompt, remix.seed, remix.remixed_from_video_id) == ("a blue ball", 7, source)
    extended = client.extend(ExtendVideoRequest(prompt="on", video_id=source, seconds=1, settings={"priority": 9}))
    assert (extended.prompt, extended.num_frames, extended.priority) == ("on", 25, 9)
    assert read_body(EditVideoRequest(prompt="it rains", video_id=source)).fields == {"prompt": "it rains", "video": {"id": source}}
    edit = EditVideoRequest(prompt="it snows", files={"video": footage()}, settings={"num_frames": 9, "size": "64x64"})
    assert client.edit(edit).pipeline == "ic_lora"


def test_a_draft_is_finished(client: GrpcClient) -> None:
    draft = client.get(finished(client, ask_for("a red ball", VideoSettings(draft=True))))
    video = client.finish(draft.id)
    assert (draft.draft, draft.size, draft.HasField("finished_from_video_id")) == (True, "64x64", False)
    assert (video.draft, video.size, video.seed, video.finished_from_video_id) == (False, "128x128", draft.seed, draft.id)


def test_a_plan_is_http_s_plan_with_its_seed_to_the_last_digit(client: GrpcClient, api: Api) -> None:
    request = ask_for("a red ball", VideoSettings(seed=2**63 - 1))
    answer = client.plan(request)
    shown, told = describe_plan(api.reader.read(read_body(request))), MessageToDict(answer.plan)
    assert answer.seed == 2**63 - 1
    assert [step["name"] for step in told["steps"]] == [step["name"] for step in shown["steps"]]
    assert told["totals"] == shown["totals"]


def test_models_are_listed_with_all_that_http_tells_of_them_and_a_lora_that_was_just_trained(
    client: GrpcClient, api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path))
    shutil.copy(FAMILY.lora("distilled").path, file := tmp_path / "fresh.safetensors")
    publish(file, family=FAMILY.name)
    (model,), (shown,) = client.models(), api.client().get("/v1/models").json()["data"]
    assert [model.id, model.title, model.licence, model.default_pipeline] == [
        shown[name] for name in ("id", "title", "licence", "default_pipeline")
    ]
    details = MessageToDict(model.details)
    assert details.keys() == shown.keys() and details["loras"] == shown["loras"]
    assert "fresh" in [lora["name"] for lora in details["loras"]]


def test_health_is_told(client: GrpcClient) -> None:
    answer = client.health()
    assert answer.status == "ready" and dict(answer.applications) == {"api": "RUNNING"}


def test_a_video_cannot_be_extended_by_more_than_there_is(client: GrpcClient, video_id: str) -> None:
    for seconds in (1.7e308, 1e300, 1e9, math.inf, math.nan, 0.0, -1.0):
        with pytest.raises(AiprodClientError) as told:
            client.extend(ExtendVideoRequest(video_id=video_id, prompt="on it rolls", seconds=seconds))
        assert (told.value.status, told.value.param) == (400, "seconds"), seconds


def finished(client: GrpcClient, request: Any = BALL) -> str:
    video_id = client.create(request).id
    assert list(client.watch(video_id))[-1].video.status == Video.COMPLETED
    return video_id
