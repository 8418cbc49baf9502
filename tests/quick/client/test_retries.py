"""Test that the client repeats a failed request unchanged, and only while a retry may help."""

import threading
import time
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from pathlib import Path

import httpx2
import pytest

from aiprod_client import AiprodClientError, Client, Retries
from testbed.servers.api import VIDEO, make_api
from tests.support.client.either import Connect
from tests.support.deployments.api.databases import add_empty_database
from tests.support.scripted import json_answer, problem
from tests.support.served import Server

CREATE = "POST /v1/videos"
MODELS = "GET /v1/models"
BUSY = problem(503, "not now", code="unavailable")


def refused(status: int = 429, **headers: str) -> httpx2.Response:
    return httpx2.Response(status, headers={name.replace("_", "-"): value for name, value in headers.items()})


def test_only_what_may_pass_soon_is_asked_again() -> None:
    assert [status for status in range(400, 505) if Retries().delay(1, refused(status)) is not None] == [408, 429, *range(500, 505)]
    assert Retries().delay(1, refused(503, x_should_retry="false")) is None
    assert Retries().delay(1, refused(retry_after="3600")) is None  # more than two minutes


def test_what_passes_is_answered_at_last(server: Server, client: Client) -> None:
    server.answers[MODELS] = [BUSY, BUSY, json_answer({"data": []})]
    assert client.models() == []
    assert server.calls == [MODELS] * 3


def test_the_last_refusal_is_the_one_that_is_raised(server: Server, client: Client) -> None:
    server.answers[MODELS] = [BUSY, BUSY, BUSY, problem(500, "out of order", code="internal")]
    with pytest.raises(AiprodClientError, match="out of order"):
        client.models()
    assert server.calls == [MODELS] * 4


def test_without_retries_a_request_is_sent_once(server: Server, connect: Connect) -> None:
    server.answers[MODELS] = BUSY
    with connect(server.url, retries=Retries(most=0)) as client, pytest.raises(AiprodClientError, match="not now"):
        client.models()
    assert server.calls == [MODELS]


def test_a_creation_is_repeated_under_its_key_and_makes_one_video(server: Server, client: Client) -> None:
    server.cuts = {"videos": [10]}  # the video is made, and the answer lost
    job = client.create("a red ball")
    assert [each.id for each in client.list().data] == [job.id]
    assert server.calls[:2] == [CREATE] * 2
    assert len({received.headers["idempotency-key"] for received in server.received[:2]}) == 1


def test_a_form_is_repeated_to_the_byte(server: Server, client: Client) -> None:
    """A server that hashes bodies would take another boundary for another request."""
    edits = "POST /v1/videos/edits"
    server.answers[edits] = [BUSY, json_answer({"id": "video_1", "status": "queued"})]
    client.edit("a blue ball", VIDEO)
    first, second = server.received
    assert first.body == second.body
    assert first.headers["content-type"] == second.headers["content-type"]


def test_the_server_says_when_to_come_back(server: Server, client: Client) -> None:
    server.answers[MODELS] = [problem(429, "later", code="rate_limited", headers={"retry-after": "0.3"}), json_answer({"data": []})]
    started = time.perf_counter()
    client.models()
    assert time.perf_counter() - started >= 0.3


def test_delays_double_up_to_a_longest_and_are_never_quite_alike() -> None:
    retries = Retries(most=2000, first_delay=0.5, longest_delay=8.0)
    for failures, maximum in enumerate([0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 8.0]):
        delays = {retries.delay(failures) for _ in range(20)}
        assert all(delay is not None and 0.75 * maximum <= delay <= maximum for delay in delays)
        assert len(delays) > 1
    assert (retries.delay(2000) or 0) <= 8.0
    assert retries.delay(2001) is None


def test_a_date_says_when_to_come_back_too() -> None:
    retries = Retries()
    soon = retries.delay(1, refused(retry_after=format_datetime(datetime.now(UTC) + timedelta(seconds=60), usegmt=True)))
    assert soon is not None and 50 < soon <= 60
    assert retries.delay(1, refused(retry_after="Thu, 01 Jan 1970 00:00:00 GMT")) == 0
    assert retries.delay(1, refused(retry_after="Fri, 01 Jan 2100 00:00:00 GMT")) is None


@pytest.mark.parametrize("advice", ["", "soon", "12:30", "-", "Thu, 99 Jan"])
def test_advice_that_says_nothing_is_passed_over(advice: str) -> None:
    delay = Retries(first_delay=0.5).delay(1, refused(retry_after=advice))
    assert delay is not None and 0.375 <= delay <= 0.5


def test_readiness_is_a_question_of_now(server: Server, client: Client) -> None:
    server.answers["GET /readyz"] = BUSY
    assert not client.ready()
    assert server.calls == ["GET /readyz"]


def test_a_server_that_comes_up_late_is_reached(connect: Connect, tmp_path: Path) -> None:
    add_empty_database(tmp_path)
    server = Server(make_api(tmp_path))
    late = threading.Timer(0.3, server.start)
    late.start()
    try:
        with connect(server.url, retries=Retries(most=50, first_delay=0.1, longest_delay=0.1)) as client:
            assert client.create("a red ball").prompt == "a red ball"
    finally:
        late.join()
        server.stop()
