"""Test that files are refused by their size before they are read, and are sent in chunks."""

import os
import threading
import tracemalloc
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx2
import pytest

from aiprod import VideoGenerator
from aiprod_client import AiprodClientError, Keyframe, Shot, VideoSettings, media, payloads
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_components.errors import InvalidRequestError
from tests.support.bodies import footage, picture
from tests.support.commands import refused, run
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.scripted import problem

CREATE = "POST /v1/videos"
BUSY = problem(503, "not now", code="unavailable")
MB = 10**6
RETAKE = {"pipeline": "retake", "from_seconds": 0, "to_seconds": 0.2}


def sparse(folder: Path, size: int) -> Path:
    with (path := folder / "large.bin").open("wb") as file:
        file.truncate(size)
    return path


@contextmanager
def taking_at_most(size: int):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] <= size
    finally:
        tracemalloc.stop()


@pytest.fixture
def sink():
    """The URL of a server that discards each body and refuses the request, since the real one would hold it in this process."""

    class Discard(BaseHTTPRequestHandler):
        def do_POST(self):
            left = int(self.headers["content-length"])
            while left:
                left -= len(self.rfile.read(min(left, MB)))
            self.send_error(400)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Discard) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


TOO_LARGE = {
    "input_reference": (33 * MB, lambda client, file: client.create("a ball", VideoSettings(image=file))),
    "keyframes.0": (33 * MB, lambda client, file: client.plan("a ball", VideoSettings(keyframes=(Keyframe(file, 1),)))),
    "shots.1.sound": (
        501 * MB,
        lambda client, file: client.generate("", VideoSettings(shots=[Shot("a"), Shot("b", VideoSettings(sound=file))])),
    ),
    "reference_videos.0": (300 * MB, lambda client, file: client.create("a ball", VideoSettings(reference_videos=[file, file]))),
    "video": (501 * MB, lambda client, file: client.edit("a ball", file)),
    "media": (501 * MB, lambda client, file: client.upload_media(file)),
}


@pytest.mark.parametrize("field", TOO_LARGE)
def test_a_file_beyond_the_limits_is_refused_unread(field, server, client, tmp_path):
    size, call = TOO_LARGE[field]
    with taking_at_most(10 * MB), pytest.raises(AiprodClientError, match=f"at most .* MB, got .*{size:,}.*; ") as raised:
        call(client, sparse(tmp_path, size))
    assert (raised.value.param, raised.value.is_bad_input, server.calls) == (field, True, [])


def test_a_grpc_message_that_would_be_too_large_is_refused_unread(tmp_path):
    with taking_at_most(10 * MB), pytest.raises(AiprodClientError, match=r"reference_video has 36,000,000; .*upload_media"):
        ask_for("a ball", VideoSettings(reference_video=sparse(tmp_path, 36 * MB)))


def test_the_python_api_refuses_a_file_with_its_own_error(tmp_path):
    with pytest.raises(InvalidRequestError, match=r"at most 32 MB, got 33,000,000 bytes in .*large\.bin"):
        VideoGenerator().plan("a ball", VideoSettings(image=sparse(tmp_path, 33 * MB)))


@pytest.mark.parametrize("command", [("jobs", "create"), ("generate",), ("plan",)])
def test_a_command_refuses_a_file_by_its_size(command, tmp_path):
    said = refused(run(*command, "a ball", "--image", str(sparse(tmp_path, 33 * MB))), code=2)
    assert said.startswith("image must be at most 32 MB, got 33,000,000 bytes in ")


@pytest.mark.parametrize("command", [("batch", "-o", "out"), ("plan", "--film")])
def test_a_command_refuses_a_huge_file_of_requests(command, server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    said = refused(run(*command, str(sparse(tmp_path, 1001 * MB)), server=server.url), code=2)
    assert "must be at most 1000 MB, got 1,001,000,000 bytes" in said


def test_an_endless_device_is_read_only_up_to_the_limit():
    with pytest.raises(AiprodClientError, match="at most 32 MB, got more in /dev/zero"):
        VideoSettings(image="/dev/zero").body("a ball")


def test_a_pipe_is_sent_whole_in_each_try(server, client):
    read, write = os.pipe()
    os.write(write, picture())
    os.close(write)
    server.answers[CREATE] = [BUSY, None]
    client.create("a ball", VideoSettings(image=f"/dev/fd/{read}"))
    os.close(read)
    assert server.bodies(CREATE) == [VideoSettings(image=picture()).body("a ball")] * 2


@pytest.mark.parametrize("size", [20 * MB, 60 * MB], ids=["json", "form"])
def test_memory_does_not_grow_with_the_file(size, sink, connect, tmp_path):
    file = sparse(tmp_path, size)
    with connect(sink) as client, taking_at_most(15 * MB):
        for send in (lambda: client.create("a ball", VideoSettings(reference_video=file)), lambda: client.upload_media(file)):
            with pytest.raises(AiprodClientError) as raised:
                send()
            assert raised.value.status == 400


def test_a_command_does_not_hold_its_file(sink, tmp_path):
    words = ("jobs", "create", "a ball", "--reference-video", str(sparse(tmp_path, 60 * MB)))
    with taking_at_most(30 * MB):
        assert "400" in run(*words, server=sink).stderr


@pytest.fixture
def clip(tmp_path, monkeypatch):
    """A clip of many chunks."""
    monkeypatch.setattr(media, "CHUNK_BYTES", 300)
    (path := tmp_path / "clip.mp4").write_bytes(footage())
    return path


def test_an_idempotency_key_finds_the_job_of_the_same_json_body(server, client, clip):
    settings = VideoSettings(reference_video=clip, more=RETAKE)
    first = httpx2.post(f"{server.url}/v1/videos", json=settings.body("a ball"), headers={"idempotency-key": "k"}, trust_env=False)
    assert client.create("a ball", settings, idempotency_key="k").id == first.json()["id"]


def test_a_retry_sends_the_whole_form_again(server, client, clip, monkeypatch):
    monkeypatch.setattr(payloads, "MAX_JSON_BYTES", 1000)
    server.answers[CREATE] = [BUSY, None]
    client.create("a ball", VideoSettings(reference_video=clip, more=RETAKE))
    first, second = server.bodies(CREATE)
    assert first == second
    assert footage() in second


def test_a_file_that_changes_before_a_retry_fails_its_request_alone(server, client, clip):
    def change(_):
        del server.answers[CREATE]
        clip.write_bytes(footage(num_frames=5))
        return BUSY

    server.answers[CREATE] = change
    changed, other = client.create_many([("a ball", VideoSettings(reference_video=clip, more=RETAKE)), "a star"])
    assert "clip.mp4 has changed" in changed.error.message
    assert other.error is None


def test_images_that_are_too_large_for_json_are_sent_as_files(server, client):
    image = picture() + bytes(27 * MB)  # 36 MB as base64
    assert client.plan("a ball", VideoSettings(keyframes=(Keyframe(image, 0, 0.5),)))["steps"]


def test_grpc_says_that_a_file_has_changed_during_its_upload(server, clip, monkeypatch):
    checked = media.MediaFile.checked(clip, name="media")
    clip.write_bytes(footage(num_frames=5))
    monkeypatch.setattr(media.MediaFile, "checked", lambda *_, **__: checked)
    with serving_grpc(server.api) as target, GrpcClient(target) as client, pytest.raises(AiprodClientError, match="has changed"):
        client.upload_media(clip)
