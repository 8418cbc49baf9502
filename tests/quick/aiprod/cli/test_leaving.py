"""Test that a video is cancelled when the caller of `generate` is interrupted, fails or times out."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import anyio
import httpx2
import pytest

from aiprod_client import AsyncClient, Client, VideoJob, VideoTimeoutError
from tests.support.client.either import QUICK
from tests.support.scripted import Answer, Received, event, json_answer, problem, stream
from tests.support.served import Server
from tests.support.stopwatch import Stopwatch
from tests.support.wording import mentions

CREATE = "POST /v1/videos"
PROMPT = "wait for a red ball"  # which is in its first draft until it is cancelled


def statuses(server: Server) -> list[str]:
    with Client(server.url) as client:
        return [job.status for job in client.iterate()]


@pytest.mark.parametrize("error", [KeyboardInterrupt, ZeroDivisionError])
def test_an_interruption_or_an_error_of_the_callers_own_cancels_the_video(
    error: type[BaseException], server: Server, client: Client
) -> None:
    def fail(job: VideoJob) -> None:
        raise error

    with pytest.raises(error):
        client.generate(PROMPT, on_change=fail)
    assert statuses(server) == ["cancelled"]


def test_a_video_that_takes_too_long_is_cancelled(server: Server, client: Client) -> None:
    with pytest.raises(VideoTimeoutError, match=r"not finished in 0\.2 s"):
        client.generate(PROMPT, timeout=0.2)
    assert statuses(server) == ["cancelled"]


def test_waiting_for_a_video_is_not_owning_it(server: Server, client: Client) -> None:
    def interrupt(job: VideoJob) -> None:
        raise KeyboardInterrupt

    job = client.create(PROMPT)
    with pytest.raises(KeyboardInterrupt):
        client.wait(job, on_change=interrupt)
    with pytest.raises(VideoTimeoutError):
        client.wait(job, timeout=0.1)
    assert f"POST /v1/videos/{job.id}/cancel" not in server.calls


def test_a_finished_video_stays_when_its_download_is_interrupted(server: Server) -> None:
    def interrupt(received: Received) -> Answer:
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(1)
        return Answer()

    job = {"id": "video_1", "status": "completed"}
    server.answers = {CREATE: json_answer(job), "GET /v1/videos/video_1/events": stream(event("video", job))}
    server.answers["GET /v1/videos/video_1/content"] = interrupt
    with Client(server.url, retries=QUICK) as client, pytest.raises(KeyboardInterrupt):
        client.generate(PROMPT)
    assert "POST /v1/videos/video_1/cancel" not in server.calls


def test_a_video_whose_creation_is_interrupted_is_found_by_its_key_and_cancelled(server: Server) -> None:
    def interrupt(received: Received) -> Answer:
        server.answers.clear()
        sent = httpx2.post(server.url + "/v1/videos", json=received.body, headers={"idempotency-key": received.headers["idempotency-key"]})
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(0.5)
        return Answer(sent.content)

    server.answers[CREATE] = interrupt
    with Client(server.url, retries=QUICK) as client, pytest.raises(KeyboardInterrupt):
        client.generate(PROMPT)
    assert statuses(server) == ["cancelled"]


def test_a_cancellation_that_fails_is_logged_and_hides_nothing(server: Server, client: Client, caplog: pytest.LogCaptureFixture) -> None:
    def interrupt(job: VideoJob) -> None:
        server.answers[f"POST /v1/videos/{job.id}/cancel"] = problem(500, "out of order", code="internal")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        client.generate(PROMPT, on_change=interrupt)
    assert "not be cancelled: out of order" in caplog.text


def test_a_cancelled_scope_cancels_its_video(server: Server) -> None:
    """One of anyio's, which cancels again and again whatever its task does."""

    async def ask() -> None:
        async with AsyncClient(server.url, retries=QUICK) as client:
            with anyio.move_on_after(5) as scope:
                await client.generate(PROMPT, on_change=lambda job: scope.cancel())
            assert scope.cancelled_caught

    anyio.run(ask)
    assert statuses(server) == ["cancelled"]


def test_asyncio_s_own_timeout_cancels_the_video(server: Server) -> None:
    async def ask() -> None:
        async with AsyncClient(server.url, retries=QUICK) as client, asyncio.timeout(0.3):
            await client.generate(PROMPT)

    with pytest.raises(TimeoutError):
        asyncio.run(ask())
    assert statuses(server) == ["cancelled"]


def test_async_callers_may_be_told_by_coroutines(server: Server) -> None:
    told: list[str] = []

    async def note(job: VideoJob) -> None:
        await asyncio.sleep(0)
        told.append(job.status)

    async def ask() -> None:
        async with AsyncClient(server.url, retries=QUICK) as client:
            await client.wait(await client.create("a red ball"), on_change=note)

    asyncio.run(ask())
    assert told[-1] == "completed"


def test_many_videos_are_waited_for_at_once(server: Server) -> None:
    """One answer that hangs holds up nobody else's."""

    async def ask() -> list[str]:
        async with AsyncClient(server.url, retries=QUICK) as client:
            slow = asyncio.create_task(client.wait(await client.create(PROMPT)))
            server.answers["GET /v1/videos/video_9/events"] = stream(event("video", {"id": "video_9", "status": "completed"}))
            done = [(await client.wait("video_9")).status for _ in range(3)]
            assert not slow.done()
            slow.cancel()
            return done

    with Stopwatch() as watch:
        assert asyncio.run(ask()) == ["completed"] * 3
    assert watch.unstalled < 1.9


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_command_that_is_ended_cancels_its_video(server: Server, number: signal.Signals, tmp_path: Path) -> None:
    command = [sys.executable, "-c", "from aiprod.cli.main import app; app()", "generate", PROMPT]
    arguments = ["-o", str(tmp_path / "ball.mp4"), "--server", server.url]
    with subprocess.Popen([*command, *arguments], stderr=subprocess.PIPE, text=True) as process:
        deadline = time.monotonic() + 30
        while not any(call.endswith("/events") for call in server.calls) and time.monotonic() < deadline:
            time.sleep(0.02)
        threading.Timer(0.2, process.send_signal, (number,)).start()
        _, said = process.communicate(timeout=30)
    assert process.returncode == 130
    assert "Traceback" not in said
    assert mentions(said.splitlines()[-1], "stopped ... told to cancel")
    assert statuses(server) == ["cancelled"]
    assert list(tmp_path.iterdir()) == []
