"""Test that videos are downloaded to memory and to files whole or not at all, even when connections break."""

import io
from pathlib import Path

import pytest

from aiprod_client import AiprodClientError, Client, Retries
from testbed.servers.api import VIDEO
from tests.support.client.either import Connect
from tests.support.nobody import NOBODY
from tests.support.scripted import Answer, problem
from tests.support.served import Server


@pytest.fixture
def name(server: Server) -> str:
    """A finished video."""
    with Client(server.url) as client:
        job = client.wait(client.create("a red ball"))
    server.received = []
    return job.id


def content_of(name: str) -> str:
    return f"GET /v1/videos/{name}/content"


def ranges(server: Server) -> list[str | None]:
    return [received.headers.get("range") for received in server.received]


def test_a_video_comes_into_memory(server: Server, name: str, client: Client) -> None:
    content = client.download(name)
    assert (content.data, content.size, content.media_type) == (VIDEO, len(VIDEO), "video/mp4")
    assert server.received[0].query == {"variant": "video"}


@pytest.mark.parametrize("kind", [str, Path])
def test_a_video_comes_into_a_file(name: str, client: Client, tmp_path: Path, kind: type[str] | type[Path]) -> None:
    path = tmp_path / "ball.mp4"
    path.write_bytes(b"what was there before")
    content = client.download(name, kind(path))
    assert path.read_bytes() == VIDEO
    assert (content.data, content.size) == (b"", len(VIDEO))
    assert list(tmp_path.iterdir()) == [path]


def test_a_video_is_written_where_an_open_file_stands(server: Server, name: str, client: Client) -> None:
    server.cuts = {"content": [1000]}
    file = io.BytesIO()
    file.write(b"before")
    content = client.download(name, file)
    assert file.getvalue() == b"before" + VIDEO
    assert content.data == b""


def test_a_download_that_breaks_goes_on_where_it_was(server: Server, name: str, client: Client, tmp_path: Path) -> None:
    server.cuts = {"content": [1000, 0, 5000, 70_000]}
    client.download(name, tmp_path / "ball.mp4")
    assert (tmp_path / "ball.mp4").read_bytes() == VIDEO
    assert ranges(server) == [None, "bytes=1000-", "bytes=1000-", "bytes=6000-", "bytes=76000-"]
    assert len({received.headers["if-range"] for received in server.received[1:]}) == 1
    assert {received.headers["accept-encoding"] for received in server.received} == {"identity"}


def test_a_video_that_changed_meanwhile_is_fetched_anew(server: Server, name: str, client: Client) -> None:
    first, second = Answer(VIDEO, headers={"etag": '"1"'}, cut=1000), Answer(VIDEO[::-1], headers={"etag": '"2"'})
    server.answers[content_of(name)] = [first, second]
    assert client.download(name).data == VIDEO[::-1]
    assert ranges(server) == [None, "bytes=1000-"]


@pytest.mark.parametrize("headers", [{}, {"etag": 'W/"alike"'}], ids=["none", "weak"])
def test_without_a_strong_etag_nothing_is_pieced_together(server: Server, name: str, client: Client, headers: dict[str, str]) -> None:
    server.answers[content_of(name)] = [Answer(VIDEO, headers=headers, cut=1000), Answer(VIDEO, headers=headers)]
    assert client.download(name).data == VIDEO
    assert ranges(server) == [None, None]


def test_a_server_that_answers_another_range_is_not_believed(server: Server, name: str, client: Client) -> None:
    headers = {"etag": '"it"'}
    wrong = Answer(VIDEO, 206, {**headers, "content-range": f"bytes 0-{len(VIDEO) - 1}/{len(VIDEO)}"})
    server.answers[content_of(name)] = [Answer(VIDEO, headers=headers, cut=1000), wrong]
    assert client.download(name).data == VIDEO


def test_as_long_as_it_gets_on_a_download_is_not_given_up(server: Server, name: str, client: Client) -> None:
    server.cuts = {"content": [10_000] * 12}
    assert client.download(name).data == VIDEO
    assert len(server.received) == 13


def test_a_download_that_does_not_get_on_leaves_what_was_there(server: Server, name: str, client: Client, tmp_path: Path) -> None:
    server.cuts = {"content": [1000] + [0] * 10}
    path = tmp_path / "ball.mp4"
    path.write_bytes(b"what was there before")
    with pytest.raises(AiprodClientError, match="cannot be reached"):
        client.download(name, path)
    assert path.read_bytes() == b"what was there before"
    assert list(tmp_path.iterdir()) == [path]
    assert len(server.received) == 5


def test_what_the_server_refuses_makes_no_file(server: Server, name: str, client: Client, tmp_path: Path) -> None:
    server.answers[content_of(name)] = problem(409, "it is not finished", code="conflict")
    with pytest.raises(AiprodClientError, match="it is not finished"):
        client.download(name, tmp_path / "ball.mp4")
    assert list(tmp_path.iterdir()) == []
    assert server.calls == [content_of(name)]


def test_a_server_that_is_busy_is_asked_again(server: Server, name: str, client: Client) -> None:
    server.answers[content_of(name)] = [problem(503, "not now", code="unavailable"), Answer(VIDEO)]
    assert client.download(name).data == VIDEO


def test_a_folder_that_is_missing_is_said(server: Server, name: str, client: Client, tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        client.download(name, tmp_path / "missing" / "ball.mp4")
    assert server.received == []


def test_a_bucket_that_the_server_points_to_is_read_without_the_key(server: Server, name: str, connect: Connect) -> None:
    bucket = "GET /bucket/ball.mp4"
    server.answers[content_of(name)] = Answer(
        status=307, headers={"location": f"http://localhost:{server.port}/bucket/ball.mp4?signed=yes"}
    )
    rest = {"etag": '"1"', "content-range": f"bytes 1000-{len(VIDEO) - 1}/{len(VIDEO)}"}
    server.answers[bucket] = [Answer(VIDEO, headers={"etag": '"1"'}, cut=1000), Answer(VIDEO[1000:], 206, rest)]
    with connect(server.url, api_key="ap_secret") as client:
        assert client.download(name).data == VIDEO
    asked = [(received.call, received.headers.get("authorization"), received.headers.get("range")) for received in server.received]
    key = "Bearer ap_secret"
    assert asked == [
        (content_of(name), key, None),
        (bucket, None, None),
        (content_of(name), key, "bytes=1000-"),
        (bucket, None, "bytes=1000-"),
    ]


def test_a_bucket_that_cannot_be_reached_is_named(server: Server, name: str, connect: Connect) -> None:
    bucket = NOBODY.replace("127.0.0.1", "localhost")
    server.answers[content_of(name)] = Answer(status=307, headers={"location": f"{bucket}/ball.mp4"})
    with connect(server.url, retries=Retries(most=0)) as client, pytest.raises(AiprodClientError, match=f"^{bucket}, where {server.url}"):
        client.download(name)
