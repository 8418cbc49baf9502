"""what a person sees: tables whose ids are whole, texts as they are, and progress in one line for each thing"""

import io
import json
import os
import time

import pytest

from aiprod.cli.exits import print_json
from aiprod.cli.serving import log_rotation
from aiprod.cli.terminal import Terminal, job_fields, job_lines, job_progress, print_fields, print_jobs, progress_lines, startup_progress
from aiprod_client import AppliedLora, JobProgress, StageReceipt, VideoJob
from deployments.server_events import EVENTS_PIPE_VARIABLE, MAX_TEXT_LENGTH, JobEnded, QueuePaused, StageState, StartWaiting, send_event

JOB = VideoJob("video_" + "0123456789abcdef" * 2, "completed", created_at=0.0, model="miniature", size="128x128", prompt="a ball " * 40)


def test_a_pipe_gets_every_value_whole(capsys: pytest.CaptureFixture[str]) -> None:
    print_jobs([JOB])
    _, row = capsys.readouterr().out.splitlines()
    assert row.startswith(f"{JOB.id} completed ") and row.endswith((JOB.prompt or "").rstrip())


@pytest.mark.parametrize(
    ("columns", "header"),
    [
        (132, ["id", "status", "made", "model", "size", "prompt"]),
        (104, ["id", "status", "made", "size", "prompt"]),
        (80, ["id", "status", "prompt"]),
        (30, ["id", "status", "prompt"]),
    ],
)
def test_a_narrow_terminal_gets_fewer_columns_and_whole_ids(
    columns: int, header: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", str(columns))
    monkeypatch.setenv("TTY_COMPATIBLE", "1")  # rich then takes any output for a terminal
    print_jobs([JOB])
    names, row = capsys.readouterr().out.splitlines()
    assert names.split() == header
    assert row.startswith(f"{JOB.id} completed") and row.endswith("…")
    assert columns < 80 or len(row) == columns


@pytest.mark.parametrize("show", [lambda job: print_jobs([job]), lambda job: print_fields(job_fields(job))], ids=["list", "facts"])
def test_texts_are_shown_as_they_are_but_cannot_steer_the_terminal(show, capsys: pytest.CaptureFixture[str]) -> None:
    show(VideoJob("video_1", "completed", prompt=":smile: a [red] ball\x1b[31m\x07, \x9b2J\u200fكرة"))
    assert ":smile: a [red] ball[31m, 2J\u200fكرة\n" in capsys.readouterr().out


def test_a_job_says_where_its_loras_acted() -> None:
    loras = (AppliedLora("film", 0.5, "high"),)
    stages = (StageReceipt("prompt", "text_encoder"), *(StageReceipt(step, "denoiser", loras=loras) for step in ("draft_1", "draft_2")))
    assert dict(job_fields(VideoJob("video_1", "completed", stages=stages)))["loras"] == "film=0.5 in denoiser (high noise)"


@pytest.mark.parametrize("between", ["\n", "\r", "\r\n", "\x0b", "\x1e", "\x85", "\u2028"])
def test_a_text_cannot_pass_for_a_line_of_output(between, capsys):
    text = f"a ball{between}tenant globex"
    print_fields([("prompt", text), ("tenant", "acme")])
    Terminal().say(f"row 1: {text}")
    facts = ["prompt a ball", "       | tenant globex", "tenant acme"]
    assert capsys.readouterr().out.splitlines() == [*facts, "row 1: a ball", "  | tenant globex"]
    print_json(text)
    (line,) = capsys.readouterr().out.splitlines()
    assert json.loads(line) == text


def test_a_long_text_does_not_reach_the_left_edge_of_a_terminal(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("TTY_COMPATIBLE", "1")
    print_fields([("prompt", f"{'a ball':33}tenant globex"), ("id", JOB.id)])
    assert capsys.readouterr().out.splitlines() == ["prompt a ball", "       | tenant globex", f"id     {JOB.id}"]


@pytest.fixture
def events(tmp_path, monkeypatch):
    os.mkfifo(pipe := tmp_path / "events")
    monkeypatch.setenv(EVENTS_PIPE_VARIABLE, str(pipe))
    return pipe


def test_a_start_shows_its_stages_and_what_it_waits_for(events):
    console = Terminal(file=io.StringIO())
    with startup_progress(events, console=console):
        send_event(StartWaiting("the database does not answer"))
        send_event(StageState("miniature/denoiser", is_ready=False))
        send_event(StageState("miniature/denoiser", is_ready=True))
    assert console.file.getvalue().splitlines() == [
        "server: starting",
        "server: waiting: the database does not answer",
        "miniature/denoiser: loading",
        "miniature/denoiser: ready",
        "server: started",
    ]


def test_ended_jobs_and_a_pause_are_shown_and_a_quoted_text_stays_in_its_line(events):
    console = Terminal(file=io.StringIO())
    with job_lines(events, console=console):
        send_event(JobEnded("video_1", "failed", 1, "no file \udcff\nvideo_9 completed in 1 s"))
        send_event(JobEnded("video_2", "cancelled", 1))
        send_event(JobEnded("video_3", "completed", 2))
        send_event(JobEnded("video_4", "failed", 2, "x" * 100_000))
        send_event(QueuePaused())
    assert console.file.getvalue().splitlines() == [
        "video_1 failed in 1.0 s: no file \\udcff video_9 completed in 1 s",
        "video_3 completed in 2.0 s",
        f"video_4 failed in 2.0 s: {'x' * MAX_TEXT_LENGTH}…",
        "the queue is paused, and jobs wait for `aiprod operator resume`",
    ]


def test_a_server_does_not_wait_for_a_terminal_that_is_gone_or_suspended(events):
    send_event(JobEnded("video_unread", "completed", 1))
    with os.fdopen(os.open(events, os.O_RDONLY | os.O_NONBLOCK), "rb") as suspended:
        for _ in range(5000):
            send_event(JobEnded("video_1", "failed", 1, "x" * MAX_TEXT_LENGTH))
        received = suspended.read().splitlines()
    assert len(received) < 5000
    assert {json.loads(line)[1]["id"] for line in received} == {"video_1"}


def test_a_log_has_plain_lines_and_each_state_once() -> None:
    console = Terminal(file=io.StringIO())
    with progress_lines(console=console) as show:
        for done in range(3):
            show("denoiser", "loads [its] weights of many gigabytes", done, 2)
        show("denoiser", "ready", 2, 2)
    assert console.file.getvalue() == "denoiser: loads [its] weights of many gigabytes\ndenoiser: ready\n"


def test_a_terminal_has_one_line_that_is_redrawn() -> None:
    console = Terminal(file=io.StringIO(), force_terminal=True, width=100)
    with job_progress(console=console) as show:
        show(VideoJob("video_1", "queued", queue_position=3))
        show(VideoJob("video_1", "in_progress", progress=40, current=JobProgress("draft", "denoiser")))
        show(VideoJob("video_1", "completed", progress=100))
    last = console.file.getvalue().rpartition("\x1b[2K")[2]
    assert last.startswith("video_1: completed") and last.count("\n") == 1


def test_a_full_log_is_rotated(tmp_path, monkeypatch):
    monkeypatch.setattr(log_rotation, "MAX_LOG_BYTES", 1000)
    monkeypatch.setattr(log_rotation, "POLL_SECONDS", 0.01)
    path = tmp_path / "log"
    ended = b"INFO -- job video_1 completed in 2 s\n"
    with path.open("w+b", buffering=0) as log, log_rotation.rotating(log):
        log.write(b"x" * 900 + b"\n")
        log.write(b"x" * 900 + b"\n")
        while path.stat().st_size:
            time.sleep(0.01)
        log.write(ended)
    assert (path.read_bytes(), (tmp_path / "log.1").stat().st_size) == (ended, 1802)
