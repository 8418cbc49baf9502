"""Whatever delivers a result delivers its warnings, also those that come only with the finished video."""

import json
import shlex

import httpx2
import pytest

from aiprod_client import Client, VideoSettings
from tests.support.commands import run
from tests.support.receipts import receipt

ROUNDED = "'a red ball' --pipeline ti2vid_one_stage --size 40x40"
LATE = "a prompt was used as it is"


@pytest.fixture
def typed(server, tmp_path, monkeypatch):
    def finish(job, files, receipts):
        original(job, files, [*receipts, receipt("enhanced", "prompt_enhancer", warning=LATE)])

    original = server.api.finish
    monkeypatch.setattr(server.api, "finish", finish)
    monkeypatch.chdir(tmp_path)
    return lambda line: run(*shlex.split(line), server=server.url)


@pytest.mark.parametrize(
    "line",
    [
        f"generate {ROUNDED} --json",
        f"jobs create {ROUNDED} -o a.mp4 --json",
        f"jobs create {ROUNDED} -o -",
        "jobs watch last --json",
        "jobs watch last -o a.mp4",
        "jobs download last --json",
        "jobs download last -o -",
        "jobs play last",
        "jobs play last -o a.mp4",
        "jobs link last",
    ],
)
def test_a_command_shows_each_warning_once_also_when_it_is_quiet(line, typed):
    if "last" in line:
        typed(f"generate {ROUNDED}")
    result = typed(f"{line} --quiet")
    assert (result.exit_code, result.stderr.count("40x40"), result.stderr.count(LATE)) == (0, 1, 1), result.output
    assert "--json" not in line or LATE in json.loads(result.stdout)["warnings"]


def test_a_command_that_does_not_wait_shows_what_is_known(typed):
    assert "40x40" in typed(f"jobs create {ROUNDED} --quiet").stderr


def test_saving_a_video_logs_its_warnings_and_a_notebook_shows_them(typed, server, caplog):
    with Client(server.url) as client:
        video = client.generate("a red ball", VideoSettings())
        client.download(client.retrieve(video.id), "again.mp4")
    assert caplog.messages.count(f"{video.id}: {LATE}") == 1
    video.save("ball.mp4")
    assert f"ball.mp4: {LATE}" in caplog.messages and LATE in video._repr_html_()


def test_images_have_the_warnings_of_their_steps(typed, server):
    answer = httpx2.post(f"{server.url}/v1/images/generations", json={"prompt": "a red ball", "n": 2}, trust_env=False).json()
    assert [each["warnings"] for each in (answer, *answer["data"])] == [[LATE]] * 3
