"""both clients against the real API, with answers of other servers scripted"""

import base64
import inspect
import math
import re
import socket
from pathlib import Path
from uuid import UUID

import pytest

from aiprod_client import AiprodClientError, AsyncClient, Client, JobProgress, VideoEvent, VideoJob, VideoSettings
from aiprod_client.async_client import Calls
from testbed.servers.api import VIDEO
from tests.support.bodies import picture
from tests.support.client.either import Connect
from tests.support.nobody import NOBODY
from tests.support.scripted import Answer, json_answer, problem
from tests.support.served import Server

CREATE = "POST /v1/videos"
QUEUED = json_answer({"id": "video_1", "status": "queued"})


def test_a_video_comes_with_how_it_was_made(client: Client) -> None:
    video = client.generate("a red ball", VideoSettings(seed=7))
    assert client.retrieve(video.id).status == "completed"
    made = (video.data, video.seed, video.pipeline, video.frames_sha256, video.media_type)
    assert made == (VIDEO, 7, "ti2vid_two_stages", "0" * 64, "video/mp4")
    assert [time.stage for time in video.timings] == ["text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder"]
    assert 0 < sum(time.seconds for time in video.timings) < video.seconds


def test_a_video_is_asked_for_with_what_is_set_alone_and_not_waited_for(server: Server, client: Client) -> None:
    job = client.create("a red ball", VideoSettings(num_frames=33, seed=0), priority=5)
    assert (job.status, job.prompt, job.seconds, job.is_final) == ("queued", "a red ball", 2.0625, False)
    assert job.queue_position in (1, None)  # the worker may have taken it already
    server.answers[CREATE] = QUEUED
    client.create("a red ball", webhook_url="https://me.example/done")
    assert server.bodies(CREATE) == [
        {"prompt": "a red ball", "num_frames": 33, "seed": 0, "priority": 5},
        {"prompt": "a red ball", "webhook_url": "https://me.example/done"},
    ]


def test_an_image_travels_as_a_data_url(server: Server, client: Client) -> None:
    client.create("a red ball", VideoSettings(image=picture(), image_strength=0.5))
    (body,) = server.bodies(CREATE)
    kind, _, data = body["input_reference"]["image_url"].partition(",")
    assert kind == "data:image/png;base64"
    assert base64.b64decode(data) == picture()
    assert body["image_strength"] == 0.5


def test_every_creation_has_a_key_of_its_own(server: Server, client: Client) -> None:
    server.answers = dict.fromkeys((CREATE, f"{CREATE}/video_1/remix", f"{CREATE}/edits", f"{CREATE}/extensions"), QUEUED)
    job = client.create("a red ball")
    client.create("a red ball")
    client.remix(job, "a blue ball")
    client.edit("a blue ball", job)
    client.edit("a blue ball", VIDEO)
    client.extend(job, "and on", 2)
    keys = [received.headers["idempotency-key"] for received in server.received]
    assert len(set(map(UUID, keys))) == 6


def test_the_same_key_is_the_same_video(server: Server, client: Client) -> None:
    first, second = (client.create("a red ball", idempotency_key="mine") for _ in range(2))
    assert first.id == second.id
    assert [received.headers["idempotency-key"] for received in server.received] == ["mine", "mine"]


def test_videos_are_made_of_videos(server: Server, client: Client) -> None:
    job = client.wait(client.create("a red ball"))
    assert client.remix(job, "a blue ball").remixed_from_video_id == job.id
    server.answers = dict.fromkeys((f"{CREATE}/edits", f"{CREATE}/extensions"), QUEUED)
    client.edit("a blue ball", job.id, VideoSettings(seed=3))
    client.extend(job, "and on", 2.5, priority=-1, webhook_url="https://me.example/done")
    made = [(received.call, received.body) for received in server.received[-3:]]
    more = {"priority": -1, "webhook_url": "https://me.example/done"}
    assert made == [
        (f"{CREATE}/{job.id}/remix", {"prompt": "a blue ball"}),
        (f"{CREATE}/edits", {"prompt": "a blue ball", "seed": 3, "video": {"id": job.id}}),
        (f"{CREATE}/extensions", {"prompt": "and on", "seconds": "2.5", "video": {"id": job.id}, **more}),
    ]


def test_a_video_to_edit_travels_as_a_file(server: Server, client: Client) -> None:
    server.answers[f"{CREATE}/edits"] = QUEUED
    client.edit("a blue ball", VIDEO, VideoSettings(seed=3, loras={"canny": 0.5}))
    (received,) = server.received
    assert received.headers["content-type"].startswith("multipart/form-data; boundary=")
    assert VIDEO in received.body
    for name, value in {"prompt": "a blue ball", "seed": "3", "loras": '[{"name": "canny", "scale": 0.5}]'}.items():
        assert f'name="{name}"\r\n\r\n{value}\r\n'.encode() in received.body


def test_a_job_is_what_the_server_says_of_it(server: Server, client: Client) -> None:
    created = client.create("wait for a red ball")
    for event in client.stream(created):
        if isinstance(event, VideoEvent) and event.job.current is not None and event.job.current.stage == "denoiser":
            running = event.job
            break
    client.cancel(created)
    done = client.wait(client.create("a red ball"))
    states = {created, running, done}
    assert (running.status, running.current) == ("in_progress", JobProgress("draft", "denoiser", done=0, total=1))
    assert [(receipt.stage, receipt.cache_hit) for receipt in running.stages] == [("text_encoder", False)]
    assert done.is_final and done.completed_at is not None and done.completed_at >= (done.created_at or 0)
    assert done.record["expires_at"] == done.expires_at
    assert len(states) == 3


def test_a_job_of_an_older_server_lacks_only_what_that_does_not_say(server: Server, client: Client) -> None:
    server.answers["GET /v1/videos/video_1"] = json_answer({"id": "video_1", "status": "queued"})
    job = client.retrieve("video_1")
    assert (job.id, job.stages, job.seed, job.priority) == ("video_1", (), None, 0)


def test_videos_are_listed_by_pages_and_iterating_goes_through_all(server: Server, client: Client) -> None:
    ids = [client.create("wait for a red ball").id for _ in range(5)]
    page = client.list(limit=2)
    assert [job.id for job in page.data] == [ids[4], ids[3]]
    assert (page.first_id, page.last_id, page.has_more) == (ids[4], ids[3], True)
    rest = client.list(limit=4, after=ids[0], order="asc")
    assert ([job.id for job in rest.data], rest.has_more) == (ids[1:], False)
    for limit, pages in {2: 3, 5: 1, 100: 1}.items():
        server.received.clear()
        assert [job.id for job in client.iterate(limit=limit, order="asc")] == ids
        assert server.calls == ["GET /v1/videos"] * pages


def test_a_video_is_cancelled_and_deleted(client: Client) -> None:
    job = client.create("wait for a red ball")
    assert client.cancel(job).status == "cancelled"
    client.delete(job.id)
    with pytest.raises(AiprodClientError, match=f"there is no video '{job.id}'") as raised:
        client.retrieve(job)
    assert (raised.value.code, raised.value.status, raised.value.is_bad_input) == ("not_found", 404, True)


def test_what_is_no_id_asks_for_nothing_else(server: Server, client: Client) -> None:
    for name in ("", "..", "../models", "video_1/cancel", "video_1?x", "v" * 129):
        for ask in (client.retrieve, client.delete, client.cancel, client.wait, client.download):
            with pytest.raises(AiprodClientError, match="is not a video's id") as raised:
                ask(name)
            assert raised.value.is_bad_input
    assert server.received == []


def test_plans_and_models_are_data(server: Server, client: Client) -> None:
    assert client.plan("a red ball", VideoSettings(num_frames=5))["output"] == "video"
    assert [model["id"] for model in client.models()] == ["miniature"]
    assert server.bodies("POST /v1/plans") == [{"prompt": "a red ball", "num_frames": 5}]


def test_what_the_server_refuses_is_raised_in_its_words(server: Server, client: Client) -> None:
    headers = {"x-request-id": "the-request"}
    server.answers[CREATE] = problem(400, "num_frames must be 29", code="invalid_request", param="num_frames", headers=headers)
    with pytest.raises(AiprodClientError, match="num_frames must be 29") as raised:
        client.generate("a red ball")
    error = raised.value
    assert (error.message, error.param, error.code, error.status) == ("num_frames must be 29", "num_frames", "invalid_request", 400)
    assert error.request_id == "the-request"
    assert server.calls == [CREATE]


def test_asking_for_something_else_helps_only_where_the_request_was_at_fault() -> None:
    refused = {status for status in (400, 404, 413, 429, 499, 503) if AiprodClientError("no", code="some_code", status=status).is_bad_input}
    assert refused == {400, 404, 413}


def test_an_error_that_is_no_problem_document_still_says_something(server: Server, client: Client) -> None:
    server.answers[CREATE] = Answer(b"<html>Bad gateway</html>", 502)
    with pytest.raises(AiprodClientError, match="502 Bad Gateway"):
        client.generate("a red ball")


def test_another_server_on_the_port_is_told_from_ours(server: Server, client: Client) -> None:
    routes = ("GET /readyz", "GET /v1/models", "POST /v1/plans", CREATE, "GET /v1/videos", "GET /v1/videos/video_1")
    server.answers = {route: Answer(b"hello") for route in routes}
    assert not client.ready()
    asked = (
        lambda: client.generate("a red ball"),
        lambda: client.plan("a red ball"),
        client.models,
        client.list,
        lambda: client.retrieve("video_1"),
    )
    for ask in asked:
        with pytest.raises(AiprodClientError, match=f"{server.url} is not an AIPROD server"):
            ask()


@pytest.mark.parametrize("record", [{"id": "video_1"}, {"id": 3, "status": "queued"}, {"id": "video_1", "status": "queued", "stages": 4}])
def test_a_video_that_is_none_is_an_error(server: Server, client: Client, record: dict[str, object]) -> None:
    server.answers["GET /v1/videos/video_1"] = json_answer(record)
    with pytest.raises(AiprodClientError, match="the server sent an invalid video") as raised:
        client.retrieve("video_1")
    assert raised.value.code == "not_aiprod"


def test_a_server_is_ready_when_all_its_applications_run(server: Server, client: Client) -> None:
    assert client.ready()
    starting = {"status": "starting", "applications": {"miniature": "DEPLOYING", "api": "RUNNING"}}
    server.answers["GET /readyz"] = json_answer(starting, status=503)
    assert not client.ready()
    assert client.applications() == {"miniature": "DEPLOYING", "api": "RUNNING"}


def test_a_server_that_replaces_one_of_several_replicas_is_ready(server, client):
    server.answers["GET /readyz"] = json_answer({"status": "ready", "applications": {"miniature": "UNHEALTHY"}})
    assert client.ready()


def test_where_nobody_listens_nobody_is_ready(connect: Connect) -> None:
    with connect(NOBODY) as client:
        assert not client.ready()
        with pytest.raises(AiprodClientError, match="cannot be reached") as raised:
            client.generate("a red ball")
    assert (raised.value.code, raised.value.status) == ("unreachable", None)


def test_an_answer_that_does_not_come_in_time_is_an_error(connect: Connect) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        with (
            connect(f"http://127.0.0.1:{silent.getsockname()[1]}", timeout=0.1) as client,
            pytest.raises(AiprodClientError, match="did not answer in time"),
        ):
            client.generate("a red ball")


def test_an_answer_may_take_for_ever_if_it_is_told_so(server: Server, connect: Connect) -> None:
    with connect(server.url, timeout=math.inf) as client:
        assert client.generate("a red ball").data == VIDEO


def test_a_notebook_shows_the_video_and_not_its_bytes(client: Client, tmp_path: Path) -> None:
    video = client.generate("a red ball", VideoSettings(seed=7))
    picture = client.download(video.id, variant="thumbnail")
    assert "seed=7" in repr(video) and "\\x" not in repr(video)
    assert video._repr_html_() == f'<video controls loop src="data:video/mp4;base64,{base64.b64encode(VIDEO).decode()}"></video>'
    assert picture._repr_html_().startswith('<img src="data:image/webp;base64,')
    assert video.save(tmp_path / "ball.mp4").read_bytes() == VIDEO


BROKEN = {
    "all_proxy": ("socks://127.0.0.1:1080/", "all_proxy is not a proxy's URL"),
    "ALL_PROXY": ("socks5://127.0.0.1:1080", "ALL_PROXY names a SOCKS proxy"),
    "https_proxy": ("http://[::1", "https_proxy is not a proxy's URL"),
    "SSL_CERT_FILE": ("/there/is/no.pem", "SSL_CERT_FILE is '/there/is/no.pem', which has no certificates"),
    "SSL_CERT_DIR": ("/there/is/none", "SSL_CERT_DIR is '/there/is/none', which is not a folder"),
}


@pytest.fixture
def plain_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy", "ssl_cert_file", "ssl_cert_dir"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.mark.usefixtures("plain_environment")
@pytest.mark.parametrize(
    ("name", "value"), [("http_proxy", NOBODY), *((name, value) for name, (value, _) in BROKEN.items())], ids=("http_proxy", *BROKEN)
)
def test_this_machine_is_reached_whatever_the_environment_says(
    name: str, value: str, server: Server, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("no_proxy", "localhost,fe80::/10,[::1]")
    monkeypatch.setenv(name, value)
    for url in (server.url, server.url.replace("127.0.0.1", "localhost")):
        with connect(url) as client:
            assert client.ready()


@pytest.mark.usefixtures("plain_environment")
@pytest.mark.parametrize("name", BROKEN)
def test_a_setting_of_the_environment_that_matters_and_is_broken_is_named(
    name: str, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    value, message = BROKEN[name]
    monkeypatch.setenv(name, value)
    with connect("https://server.invalid") as client, pytest.raises(AiprodClientError, match=re.escape(message)) as raised:
        client.models()
    assert raised.value.code == "invalid_environment"


@pytest.mark.usefixtures("plain_environment")
def test_other_machines_are_reached_through_the_environment_s_proxy(
    server: Server, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", server.url.removeprefix("http://"))  # a proxy is asked for whole URLs
    with connect("http://server.invalid") as client:
        assert client.ready()


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_what_is_no_url_is_refused(kind: type[Client] | type[AsyncClient]) -> None:
    with pytest.raises(AiprodClientError, match="is not a URL"):
        kind("http://[::1")
    for address in ("localhost:8000", "ftp://127.0.0.1", "http://", "http://127.0.0.1:99999", ""):
        with pytest.raises(AiprodClientError, match="is not a server's URL, such as"):
            kind(address)


def test_server_and_key_are_the_arguments_or_the_environment_s(server: Server, connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    def sent(**options: str) -> str | None:
        with connect(None, **options) as client:
            client.models()
        return server.received[-1].headers.get("authorization")

    monkeypatch.setenv("AIPROD_SERVER", server.url)
    assert sent() is None
    monkeypatch.setenv("AIPROD_API_KEY", "ap_of_the_environment\n")
    assert sent() == "Bearer ap_of_the_environment"
    assert sent(api_key="ap_given") == "Bearer ap_given"
    assert sent(api_key="") is None


def test_what_cannot_be_a_key_is_refused_without_showing_it() -> None:
    for key in ("ap one", "ap\r\nx: y", "schlüssel"):
        with pytest.raises(AiprodClientError) as raised:
            Client(api_key=key)
        assert key not in raised.value.message


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_both_clients_have_every_call_with_its_parameters(kind: type[Client] | type[AsyncClient]) -> None:
    for name, call in inspect.getmembers(Calls, inspect.isfunction):
        if not name.startswith("_"):
            offered = getattr(kind, name)
            assert list(inspect.signature(offered).parameters) == list(inspect.signature(call).parameters)
            assert offered.__doc__ == call.__doc__
    assert inspect.signature(kind.create).return_annotation is VideoJob
