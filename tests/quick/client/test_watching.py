"""following a video to its end: by its events, over broken connections, or by asking again and again"""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from aiprod_client import (
    AiprodClientError,
    Client,
    PreviewEvent,
    VideoCancelledError,
    VideoEvent,
    VideoFailedError,
    VideoJob,
    VideoTimeoutError,
    events,
    routes,
)
from testbed.servers.api import make_api
from tests.support.client.either import Connect
from tests.support.deployments.api.databases import add_empty_database
from tests.support.scripted import Answer, event, json_answer, problem, stream
from tests.support.served import Server, serving
from tests.support.stopwatch import Stopwatch
from tests.support.wording import mentions

JOB = {"id": "video_1", "status": "queued"}
VIDEO = "GET /v1/videos/video_1"
EVENTS = f"{VIDEO}/events"
STREAM = {"content-type": "text/event-stream"}


def state(status: str, progress: int = 0) -> bytes:
    return event("video", {**JOB, "status": status, "progress": progress})


def test_every_state_is_told_once_and_the_last_is_returned(client: Client) -> None:
    told: list[VideoJob] = []
    done = client.wait(client.create("a red ball"), on_change=told.append)
    assert told[0].status in ("queued", "in_progress") and told[-1] == done and done.status == "completed"
    assert all(before != after for before, after in itertools.pairwise(told))


def test_events_are_typed(server: Server, client: Client) -> None:
    image = event("preview", {"image": "data:image/webp;base64,UklGRg=="})
    server.answers[EVENTS] = stream(state("in_progress"), image, event("of_tomorrow", {}), state("completed"))
    first, preview, last = client.stream("video_1")
    assert isinstance(first, VideoEvent) and preview == PreviewEvent(b"RIFF", "image/webp")
    assert isinstance(last, VideoEvent) and last.job.is_final


def test_a_stream_that_breaks_is_opened_again_and_tells_nothing_twice(server: Server, client: Client) -> None:
    server.answers[EVENTS] = [
        stream(state("queued"), state("in_progress", 10), ends=False),
        problem(503, "not now", code="unavailable"),
        stream(state("in_progress", 10), state("in_progress", 20)),
        stream(ends=False),
        stream(state("in_progress", 20), state("completed", 100)),
    ]
    told: list[tuple[str, int]] = []
    client.wait("video_1", on_change=lambda job: told.append((job.status, job.progress)))
    assert told == [("queued", 0), ("in_progress", 10), ("in_progress", 20), ("completed", 100)]
    assert server.calls == [EVENTS] * 5


def test_what_comes_after_the_final_state_is_not_waited_for(server: Server, client: Client) -> None:
    def endless() -> Iterator[bytes]:
        yield state("completed", 100)
        while True:
            yield b":\n\n"

    server.answers[EVENTS] = Answer(endless(), headers={"content-type": "text/event-stream; charset=utf-8"})
    assert client.wait("video_1").status == "completed"


@pytest.mark.parametrize(
    "none",
    [
        problem(404, "no such route", code="not_found"),
        problem(405, "no such route", code="method_not_allowed"),
        Answer(b"<html>", headers={"content-type": "text/html"}),
    ],
    ids=["404", "405", "html"],
)
def test_where_there_is_no_stream_the_video_is_asked_for_until_it_is_finished(server: Server, client: Client, none: Answer) -> None:
    states = ["queued", "in_progress", "in_progress", "completed"]
    server.answers[EVENTS] = none
    server.answers[VIDEO] = [json_answer({**JOB, "status": state}, headers={"openai-poll-after-ms": "150"}) for state in states]
    told: list[str] = []
    with Stopwatch() as watch:
        client.wait("video_1", on_change=lambda job: told.append(job.status))
    assert told == ["queued", "in_progress", "completed"]
    assert watch.seconds >= 0.45 and watch.unstalled < 2
    assert server.calls == [EVENTS] + [VIDEO] * 4


def test_who_wants_only_the_end_asks_for_no_previews_and_lets_the_server_hold_its_polls(server: Server, client: Client) -> None:
    queued, busy = json_answer(JOB, headers={"openai-poll-after-ms": "100"}), problem(429, "too many streams", code="rate_limited")
    server.answers[EVENTS] = problem(404, "no such route", code="not_found")
    server.answers[VIDEO] = [queued, queued, busy, json_answer({**JOB, "status": "completed"})]
    assert client.wait("video_1").status == "completed"
    assert [each.query for each in server.received] == [{"previews": "false"}, {}, {"wait": "30"}, {"wait": "30"}, {}]


def test_a_stream_that_never_tells_anything_gives_way_to_polling(server: Server, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """As behind a proxy that keeps a stream to itself until it ends."""
    monkeypatch.setattr(routes, "READ_TIMEOUT_SECONDS", 0.1)

    def hush() -> Iterator[bytes]:
        time.sleep(0.3)
        yield b""

    job = client.create("a red ball")
    server.answers[f"GET /v1/videos/{job.id}/events"] = lambda received: Answer(hush(), headers=STREAM, cut=0)
    assert client.wait(job).status == "completed"
    assert server.calls.count(f"GET /v1/videos/{job.id}/events") == 4


def test_a_video_that_failed_or_was_cancelled_raises_what_the_server_says(server: Server, client: Client) -> None:
    for code, is_bad_input in (("worker_lost", False), ("not_finite", True), ("invalid_request", True)):
        server.answers[EVENTS] = stream(event("video", {**JOB, "status": "failed", "error": {"code": code, "message": "try less"}}))
        with pytest.raises(VideoFailedError, match="try less") as failed:
            client.wait("video_1")
        assert (failed.value.code, failed.value.job.id, failed.value.is_bad_input) == (code, "video_1", is_bad_input)
    server.answers[EVENTS] = stream(state("cancelled"))
    with pytest.raises(VideoCancelledError, match="video_1 was cancelled") as cancelled:
        client.wait("video_1")
    assert cancelled.value.job.status == "cancelled"


def chatting() -> Iterator[bytes]:
    for number in itertools.count():
        time.sleep(0.02)
        yield state("in_progress", number % 100)


def quiet() -> Iterator[bytes]:
    yield state("in_progress")
    time.sleep(1.5)


def quiet_at_last() -> Iterator[bytes]:
    """A limit that begins anew with every byte would be twice as long."""
    yield state("in_progress")
    time.sleep(0.9)
    yield state("in_progress", 1)
    time.sleep(1.5)


@pytest.mark.parametrize(("pieces", "seconds"), [(chatting, 0.3), (quiet, 0.3), (quiet_at_last, 1.0)])
def test_waiting_has_an_end_whatever_the_stream_does(
    server: Server, client: Client, pieces: Callable[[], Iterator[bytes]], seconds: float
) -> None:
    server.answers[EVENTS] = lambda received: Answer(pieces(), headers=STREAM)
    with Stopwatch() as watch, pytest.raises(VideoTimeoutError, match=f"not finished in {seconds:g} s"):
        client.wait("video_1", timeout=seconds)
    assert watch.seconds >= seconds and watch.unstalled < seconds + 0.7


def test_waiting_by_polling_has_an_end_too(server: Server, client: Client) -> None:
    server.answers[EVENTS], server.answers[VIDEO] = problem(404, "no such route", code="not_found"), json_answer(JOB)
    with Stopwatch() as watch, pytest.raises(VideoTimeoutError):
        client.wait("video_1", timeout=0.4)
    assert watch.seconds >= 0.4 and watch.unstalled < 1


def test_an_event_that_says_nothing_is_an_error_and_no_endless_wait(server: Server, client: Client) -> None:
    server.answers[EVENTS] = stream(b"event: video\ndata: {not json\n\n")
    with pytest.raises(AiprodClientError, match="the server sent an invalid video event") as raised:
        client.wait("video_1")
    assert raised.value.code == "not_aiprod"


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let clients look often whether a server has returned."""
    monkeypatch.setattr(events, "POLL_SECONDS", 0.1)


@pytest.mark.usefixtures("impatient")
def test_a_video_is_followed_over_a_restart_of_its_server(connect: Connect, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def restart() -> None:
        server.stop()
        deadline = time.monotonic() + 20
        while "does not answer" not in caplog.text and time.monotonic() < deadline:
            time.sleep(0.02)
        server.start()

    restarting = threading.Thread(target=restart)
    add_empty_database(tmp_path)
    with serving(make_api(tmp_path), step_seconds=0.02) as server, connect(server.url) as client:
        job = client.create("a red ball")
        done = client.wait(job, on_change=lambda _: restarting.ident or restarting.start(), patience=30)
        restarting.join()
    assert (done.id, done.status) == (job.id, "completed")
    assert mentions(caplog.text, f"{server.url} ... waiting 30 s")


@pytest.mark.usefixtures("impatient")
def test_a_proxy_that_does_not_know_the_api_yet_is_asked_again(server: Server, client: Client) -> None:
    unknown = Answer(b"Path '/v1/videos/video_1' not found.", 404, {"content-type": "text/plain"})
    server.answers[EVENTS] = [stream(state("in_progress"), ends=False), unknown, stream(state("completed", 100))]
    server.answers[VIDEO] = unknown
    assert client.wait("video_1", patience=30).status == "completed"


@pytest.mark.usefixtures("impatient")
def test_a_server_that_does_not_return_is_given_up(server: Server, client: Client) -> None:
    server.answers[EVENTS] = [stream(state("in_progress"), ends=False), problem(503, "not now", code="unavailable")]
    server.answers[VIDEO] = problem(503, "not now", code="unavailable")
    with pytest.raises(AiprodClientError, match="not now"):
        client.wait("video_1", patience=0.5)
