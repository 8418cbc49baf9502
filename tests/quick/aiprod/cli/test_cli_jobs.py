"""`aiprod jobs …`, against the real API"""

import json
import os
import signal
import time
from pathlib import Path

import pytest

from aiprod_client import Client, VideoSettings
from deployments.jobs.store import JobStore
from testbed.servers.api import FILES, VIDEO, make_api
from tests.support.commands import aiprod, refused, run
from tests.support.nobody import NOBODY
from tests.support.scripted import Answer, Received, event, stream
from tests.support.served import Server, serving
from tests.support.wording import mentions


@pytest.fixture
def ids(server: Server) -> list[str]:
    """A finished video, and one that is being made."""
    with Client(server.url) as client:
        finished = client.wait(client.create("a [red] ball", VideoSettings(size="128x128")))
        return [finished.id, client.create("wait for a cube").id]


def test_jobs_are_listed_newest_first(server: Server, ids: list[str]) -> None:
    result = run("jobs", "list", server=server.url)
    assert result.exit_code == 0, result.output
    _, *rows = result.stdout.splitlines()
    assert [row.split()[0] for row in rows] == ids[::-1]
    assert "completed" in rows[1] and "a [red] ball" in rows[1]


def test_jobs_are_listed_page_by_page(server: Server, ids: list[str]) -> None:
    result = run("jobs", "list", "--limit", "1", "--order", "asc", "--json", server=server.url)
    listed = json.loads(result.stdout)
    assert ([job["id"] for job in listed["data"]], listed["has_more"]) == ([ids[0]], True)
    assert f"--after {ids[0]}" in run("jobs", "list", "--limit", "1", "--order", "asc", server=server.url).stderr
    rest = run("jobs", "list", "--after", ids[0], "--order", "asc", "--json", server=server.url)
    assert [job["id"] for job in json.loads(rest.stdout)["data"]] == [ids[1]]


def test_a_job_is_shown(server: Server, ids: list[str]) -> None:
    lines = [line.strip().split(maxsplit=1) for line in run("jobs", "show", ids[0], server=server.url).stdout.splitlines()]
    expected = {"status": "completed", "prompt": "a [red] ball", "size": "128x128", "findings": "a hard cut at 0.25 s"}
    assert expected.items() <= dict(lines).items()
    assert json.loads(run("jobs", "show", ids[0], "--json", server=server.url).stdout)["id"] == ids[0]


@pytest.mark.parametrize("command", ["show", "watch", "cancel", "delete"])
def test_a_job_that_is_not_there_is_bad_input(server: Server, command: str) -> None:
    message = refused(run("jobs", command, "video_9", server=server.url), code=2)
    assert mentions(message, "no video 'video_9' ... `aiprod jobs list`")


def test_an_id_may_be_typed_in_part(server: Server, ids: list[str]) -> None:
    digits = ids[0].removeprefix("video_")
    for typed in (ids[0][:-1], f"{ids[0][:-1]}…", digits, digits[:-1], f"{digits[:-1]}…"):
        assert json.loads(run("jobs", "show", typed, "--json", server=server.url).stdout)["id"] == ids[0], typed
    assert json.loads(run("jobs", "show", "last", "--json", server=server.url).stdout)["id"] == ids[1]


@pytest.mark.parametrize("knows_prefixes", [True, False], ids=["this release", "0.4.0"])
def test_the_server_looks_a_short_id_up(server: Server, ids: list[str], monkeypatch: pytest.MonkeyPatch, knows_prefixes: bool) -> None:
    listed, list_jobs = [], JobStore.list

    def count(*arguments):
        page, has_more = list_jobs(*arguments if knows_prefixes else arguments[:-1])
        listed.extend(job.id for job in page)
        return page, has_more

    monkeypatch.setattr(JobStore, "list", count)
    monkeypatch.setattr("aiprod.cli.videos.ids.PAGE_SIZE", 1)
    assert json.loads(run("jobs", "show", ids[0][:18], "--json", server=server.url).stdout)["id"] == ids[0]
    assert listed == (ids[:1] if knows_prefixes else ids[::-1])


def test_a_beginning_of_several_ids_is_refused_and_one_of_nothing_finds_nothing(server: Server, ids: list[str]) -> None:
    with Client(server.url) as client:
        client.delete(ids[1])
        assert refused(run("jobs", "delete", "video_", server=server.url), code=2).startswith("there is no video 'video_'")
        assert refused(run("jobs", "delete", "", server=server.url), code=2).startswith("'' is not a video's id")
        while len({job.id[:7] for job in client.iterate()}) == len(list(client.iterate())):
            client.create("a cube")
        names = [job.id for job in client.iterate()]
    shared = next(name[:7] for name in names if sum(other.startswith(name[:7]) for other in names) > 1)
    assert f"{shared} begins several ids" in refused(run("jobs", "delete", shared, server=server.url), code=2)


def test_a_list_of_nothing_says_so(server: Server) -> None:
    result = run("jobs", "list", server=server.url)
    assert result.stdout == "" and mentions(result.stderr, "no videos ... aiprod generate")
    assert refused(run("jobs", "show", "last", server=server.url), code=2) == "there is no video yet"


def test_a_job_is_watched_to_its_end_and_fetched(server: Server, tmp_path: Path) -> None:
    with Client(server.url) as client:
        name = client.create("a red ball").id
    result = run("jobs", "watch", name, "-o", str(tmp_path / "ball.mp4"), "--json", server=server.url)
    assert result.exit_code == 0, result.output
    assert json.loads(result.stdout)["status"] == "completed"
    assert (tmp_path / "ball.mp4").read_bytes() == VIDEO
    assert ["video", "vae_decoder"] in [line.split()[:2] for line in result.stderr.splitlines()]


@pytest.mark.parametrize(("status", "said"), [("failed", "the worker was lost"), ("cancelled", "video_1 was cancelled")])
def test_watching_a_job_that_comes_to_nothing_is_a_failure(server: Server, status: str, said: str) -> None:
    error = {"code": "worker_lost", "message": "the worker was lost"}
    server.answers["GET /v1/videos/video_1/events"] = stream(event("video", {"id": "video_1", "status": status, "error": error}))
    assert refused(run("jobs", "watch", "video_1", server=server.url), code=1) == said


def test_who_stops_watching_is_told_that_the_video_goes_on(server: Server, ids: list[str]) -> None:
    def interrupt(received: Received) -> Answer:
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(0.5)
        return Answer()

    server.answers[f"GET /v1/videos/{ids[1]}/events"] = interrupt
    result = run("jobs", "watch", ids[1], server=server.url)
    assert result.exit_code == 130
    assert mentions(result.stderr, f"stopped waiting ... aiprod jobs cancel {ids[1]}")


def test_watching_has_an_end(server: Server, ids: list[str]) -> None:
    assert "not finished in 0.2 s" in refused(run("jobs", "watch", ids[1], "--timeout", "0.2", server=server.url), code=1)


def test_jobs_are_cancelled_and_deleted(server: Server, ids: list[str]) -> None:
    assert run("jobs", "cancel", ids[1], server=server.url).stdout == f"{ids[1]} is cancelled\n"
    result = run("jobs", "delete", *ids, server=server.url)
    assert result.stdout.splitlines() == [f"{name} is deleted" for name in ids]
    with Client(server.url) as client:
        assert client.list().data == ()


def test_a_video_and_its_other_files_are_fetched(server: Server, ids: list[str], tmp_path: Path) -> None:
    path = tmp_path / "ball.webp"
    result = run("jobs", "download", ids[0], "-o", str(path), "--variant", "thumbnail", server=server.url)
    assert result.exit_code == 0, result.output
    assert path.read_bytes() == FILES["thumbnail"][1]
    assert run("jobs", "download", ids[0], "-o", str(path), "--variant", "poster", server=server.url).exit_code == 2
    misnamed = run("jobs", "download", ids[0], "-o", str(tmp_path / "ball.png"), server=server.url)
    assert mentions(misnamed.stderr, f"video/mp4; rename ... {tmp_path / 'ball.mp4'}")


def test_without_an_output_a_download_is_named_by_the_prompt(
    server: Server, ids: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for variant in ("video", "thumbnail"):
        result = run("jobs", "download", ids[0], "--variant", variant, server=server.url)
        assert result.exit_code == 0, result.output
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {
        "a-red-ball.mp4": VIDEO,
        "a-red-ball.webp": FILES["thumbnail"][1],
    }


def test_a_video_is_asked_for_without_waiting(server: Server, tmp_path: Path) -> None:
    asked = run("jobs", "create", "a red ball", "--seed", "7", server=server.url)
    assert f"aiprod jobs watch {asked.stdout.strip()}" in asked.stderr
    with Client(server.url) as client:
        assert client.retrieve(asked.stdout.strip()).prompt == "a red ball"
    waited = run("jobs", "create", "a red ball", "-o", str(tmp_path / "ball.mp4"), server=server.url)
    assert waited.exit_code == 0 and (tmp_path / "ball.mp4").read_bytes() == VIDEO


@pytest.mark.parametrize("command", [["watch"], ["download"], ["remix", "a cube"], ["extend", "a cube", "--seconds", "1"]], ids=" ".join)
def test_a_file_that_cannot_be_written_is_refused_before_anything_is_asked(command: list[str], tmp_path: Path) -> None:
    name, *more = command
    result = run("jobs", name, "last", *more, "-o", str(tmp_path / "no" / "ball.mp4"))
    assert f"folder {tmp_path / 'no'} does not exist" in refused(result, code=2)


def test_new_videos_are_made_of_old_ones(server: Server, ids: list[str]) -> None:
    remixed = run("jobs", "remix", ids[0], "a blue ball", server=server.url)
    assert f"aiprod jobs watch {remixed.stdout.strip()}" in remixed.stderr
    extended = run("jobs", "extend", ids[0], "and on", "--seconds", "2", "--json", server=server.url)
    assert json.loads(extended.stdout)["status"] == "queued"
    assert server.bodies("POST /v1/videos/extensions") == [{"prompt": "and on", "seconds": "2.0", "video": {"id": ids[0]}}]


def test_new_videos_are_waited_for_and_fetched(server: Server, tmp_path: Path) -> None:
    with Client(server.url) as client:
        source = client.wait(client.create("a red ball")).id
    for name, arguments in {"remix": ["a blue ball"], "extend": ["and on", "--seconds", "1"]}.items():
        path = tmp_path / f"{name}.mp4"
        result = run("jobs", name, source, *arguments, "-o", str(path), "--json", server=server.url)
        assert (result.exit_code, json.loads(result.stdout)["status"], path.read_bytes()) == (0, "completed", VIDEO), result.output


def test_a_server_that_is_not_there_is_a_failure() -> None:
    message = refused(run("jobs", "show", "video_1"), code=1)
    assert message.startswith(f"{NOBODY} cannot be reached")
    assert mentions(message, "`aiprod serve` ... --server")


def test_generate_says_how_its_draft_is_finished(server: Server, tmp_path: Path) -> None:
    result = run("generate", "a red ball", "--draft", "-o", str(tmp_path / "draft.mp4"), "--json", server=server.url)
    assert f"aiprod jobs finish {json.loads(result.stdout)['id']}" in result.stderr


def test_a_draft_is_listed_as_one_and_finished(server: Server, tmp_path: Path) -> None:
    drafted = run("jobs", "create", "a red ball", "--draft", "-o", str(tmp_path / "draft.mp4"), server=server.url)
    draft = drafted.stdout.strip()
    assert f"aiprod jobs finish {draft}" in drafted.stderr
    assert run("jobs", "list", server=server.url).stdout.splitlines()[1].split()[:2] == [draft, "draft"]
    video = json.loads(run("jobs", "finish", "last", "-o", str(tmp_path / "video.mp4"), "--json", server=server.url).stdout)
    assert (video["status"], video["draft"], video["finished_from_video_id"]) == ("completed", False, draft)


def test_a_link_is_printed_alone(server, ids):
    printed = run("jobs", "link", ids[0][:14], "--to", "thumbnail", server=server.url).stdout
    assert server.api.client().get(printed.strip()).content == FILES["thumbnail"][1]
    before = time.time()
    links = run("jobs", "link", "last", "--expires-in", "2d", "--json", server=server.url).stdout
    assert before <= json.loads(links)["expires_at"] - 2 * 86_400 <= time.time() + 1


def test_a_link_that_would_outlast_its_key_is_told(tmp_path, monkeypatch):
    api = make_api(tmp_path, keys=True)
    key, _ = api.storage.keys.create("a", "for an hour", ["read", "write"], 3600)
    with serving(api) as server, Client(server.url, api_key=key) as client:
        monkeypatch.setenv("AIPROD_API_KEY", key)
        command = ("jobs", "link", client.create("a red ball").id, "--server", server.url)
        week, minute = (aiprod(*command, "--expires-in", time).stderr for time in ("7d", "1m"))
    assert mentions(week, "API key expires then ... 7d")
    assert "API key" not in minute


def test_the_end_user_and_metadata_are_sent_or_inherited(server):
    def made(*words):
        job = json.loads(run("jobs", *words, "--json", server=server.url).stdout)
        run("jobs", "watch", job["id"], server=server.url)
        return server.api.storage.jobs.get(job["id"]).end_user, job["metadata"]

    assert made("create", "a ball", "--draft", "--user", "anna", "--metadata", "order=007") == ("anna", {"order": "007"})
    assert made("finish", "last", "--user", "bo") == ("bo", {"order": "007"})
    assert made("extend", "last", "a star", "--seconds", "1", "--metadata", "a=b=c") == ("bo", {"a": "b=c"})
    assert made("remix", "last", "a ring", "--user", "cy") == ("cy", {"a": "b=c"})
    assert "KEY=VALUE" in refused(run("jobs", "finish", "last", "--metadata", "7", server=server.url), code=2)


def test_generate_names_the_end_user_to_a_server_and_is_refused_one_without(server, tmp_path):
    made = run("generate", "a ball", "--user", "anna", "-o", str(tmp_path / "ball.mp4"), "--json", server=server.url)
    assert server.api.storage.jobs.get(json.loads(made.stdout)["id"]).end_user == "anna"
    assert mentions(refused(run("generate", "a ball", "--user", "anna", "--local"), code=2), "--user ... server ... leave")
    assert "leave one out" in refused(run("generate", "a ball", "--user", "anna", "--set", "user=bo", server=server.url), code=2)
