"""Open a data folder that each release wrote: everything in it is found, and its unfinished jobs are made."""

import asyncio
import hashlib
import json
import shutil
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Engine, event

from aiprod.cli.serving.local_server import free_port, running_server
from aiprod_client import Client
from aiprod_components.architectures.remote.remote_video import read_remote_video
from aiprod_components.values import VideoShape
from deployments.config.settings import ApiArgs
from testbed.servers.api import Api, make_api
from tests.promises.surface import RELEASED
from tests.support.deployments.stages_here import Stages, ended, working
from tests.support.graph import CONFIG, TIMEOUT

Answers = dict[str, Any]

STOPPED = "129f7f1"  # with queued jobs, a key, a tenant's limits and an event to deliver
KILLED = "1476a61"  # in the middle of two jobs, with all its rows in SQLite's write-ahead log
BATCHED = "5450b31"  # killed too, with a draft, an ended and an open batch, and queued jobs
CHECKPOINTED = "0d5c9b2"  # like BATCHED, with an end user, and with rows both in the database's file and in its log
FLUSHED = "5dccb85"  # like CHECKPOINTED, with an empty log
KEPT = "58d22da"  # like FLUSHED, with audio, and with videos that never expire
RELEASES = [STOPPED, KILLED, BATCHED, CHECKPOINTED, FLUSHED, KEPT]
JULIAN_DAY_OF_1970 = 2440587.5
with_batches = pytest.mark.parametrize("release", [BATCHED, CHECKPOINTED, FLUSHED, KEPT])
with_tenants = pytest.mark.parametrize("release", [STOPPED])


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def answers(release: str) -> Answers:
    """What the release said of its folder."""
    return json.loads((RELEASED / release / "answers.json").read_text(encoding="utf-8"))


@pytest.fixture(autouse=True)
def clock_of_the_release(answers: Answers) -> Iterator[None]:
    """Set SQLite's clock to an hour after the last job: leases have expired, and nothing else has."""
    then = max(video["created_at"] for video in answers["videos"]["data"]) + 3600
    began = time.monotonic()

    def julianday(now: str) -> float:
        return JULIAN_DAY_OF_1970 + (then + time.monotonic() - began) / 86_400

    def set_clock(connection: Any, record: object) -> None:
        if isinstance(connection, sqlite3.Connection):
            connection.create_function("julianday", 1, julianday)

    event.listen(Engine, "connect", set_clock)
    yield
    event.remove(Engine, "connect", set_clock)


@pytest.fixture
def folder(release: str, tmp_path: Path) -> Path:
    """A copy that nobody has opened: whoever opens the database first empties its log."""
    return shutil.copytree(RELEASED / release / "data", tmp_path / "data")


@pytest.fixture
def api(folder: Path) -> Api:
    """The API without authentication, as the release gave its answers."""
    make_api(folder).storage.keys.clear()
    return make_api(folder)


def within(released: Any, now: Any) -> Any:
    """Today's answer without what was added since."""
    if isinstance(released, dict):
        return {name: within(value, now[name]) for name, value in released.items() if name in now}
    if isinstance(released, list) and len(released) == len(now):
        return [within(*pair) for pair in zip(released, now, strict=True)]
    return now


def rounded(answer):
    """Round the floats of an answer: the last digits of a sum differ between versions of SQLite."""
    return json.loads(json.dumps(answer), parse_float=lambda text: round(float(text), 9))


def test_every_video_is_listed_as_it_was(api: Api, answers: Answers) -> None:
    listed = api.client().get("/v1/videos", params={"limit": 100}).json()
    assert rounded(within(answers["videos"], listed)) == rounded(answers["videos"])  # sums of seconds may differ in their last bit


def test_every_file_is_served_as_it_was(api: Api, answers: Answers) -> None:
    http = api.client()
    for name, sha256 in answers["files"].items():
        video, variant = name.split()
        answer = http.get(f"/v1/videos/{video}/content", params={"variant": variant})
        assert (answer.status_code, hashlib.sha256(answer.content).hexdigest()) == (200, sha256), name


def test_figures_of_ended_jobs_stay(api: Api, answers: Answers) -> None:
    released, now = answers["analytics"], api.client().get("/v1/analytics", params={"days": 2}).json()
    for part in ("families", "usage", "failures"):
        assert rounded(within(released[part], now[part])) == rounded(released[part])
    assert sum(day["completed"] for day in now["days"]) == sum(day["completed"] for day in released["days"])


@with_tenants
def test_a_key_still_opens_its_tenant_s_videos(folder: Path, answers: Answers) -> None:
    answer = make_api(folder).client(answers["key"]).get("/v1/videos")
    assert within(answers["videos of the key"], answer.json()) == answers["videos of the key"]


def test_a_request_that_is_repeated_with_its_key_finds_its_video(api: Api, answers: Answers) -> None:
    answer = api.client().post("/v1/videos", json=answers["asked"], headers={"idempotency-key": answers["idempotency key"]})
    assert (answer.status_code, answer.json()["id"]) == (200, answers["created"])


@with_tenants
def test_limits_of_a_tenant_hold(api: Api) -> None:
    (acme,) = (tenant for tenant in api.storage.tenants.list() if tenant.tenant == "acme")
    assert (acme.weight, acme.max_queued) == (2.0, 5)


@with_tenants
def test_an_event_that_waited_is_delivered_and_signed_as_before(api: Api, answers: Answers) -> None:
    (delivery,) = api.storage.outbox.claim_deliveries(10, 60)
    assert delivery.payload["type"] == "video.cancelled" and delivery.url.endswith("/ended")
    assert api.storage.webhook_secret(delivery.tenant) == answers["webhook secret"]


def unfinished(answers: Answers) -> list[str]:
    return [video["id"] for video in answers["videos"]["data"] if video["status"] in ("queued", "in_progress")]


def make_videos(folder: Path, ids: list[str], monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Run a dispatcher until these jobs have ended, and return their statuses."""
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(folder)})

    async def statuses() -> list[str]:
        async with working(args, Stages(), monkeypatch) as dispatcher:
            return [(await ended(dispatcher, video_id, seconds=TIMEOUT)).status for video_id in ids]

    return asyncio.run(statuses())


def test_unfinished_jobs_are_made(folder: Path, answers: Answers, monkeypatch: pytest.MonkeyPatch) -> None:
    assert set(make_videos(folder, unfinished(answers), monkeypatch)) == {"completed"}


@with_batches
def test_a_draft_is_finished_with_its_seed(api: Api, folder: Path, answers: Answers, monkeypatch: pytest.MonkeyPatch) -> None:
    (draft,) = (video for video in answers["videos"]["data"] if video["draft"])
    video = api.client().post(f"/v1/videos/{draft['id']}/finish", json={}).json()
    assert video["seed"] == draft["seed"]
    assert make_videos(folder, [video["id"]], monkeypatch) == ["completed"]


@with_batches
def test_batches_and_their_files_are_as_they_were(api: Api, answers: Answers) -> None:
    http = api.client()
    for route, released in answers["lists"].items():
        assert within(released, http.get(route).json()) == released
    for file, sha256 in answers["files of batches"].items():
        assert hashlib.sha256(http.get(f"/v1/files/{file}/content").content).hexdigest() == sha256


@with_batches
def test_an_open_batch_ends_with_a_video_for_each_line(api: Api, answers: Answers, monkeypatch: pytest.MonkeyPatch) -> None:
    http = api.client()
    route = f"/v1/batches/{answers['open batch']}"

    async def work() -> None:
        async with working(api.args, Stages(), monkeypatch), asyncio.timeout(TIMEOUT):
            while (await asyncio.to_thread(http.get, route)).json()["status"] in ("in_progress", "finalizing"):
                await asyncio.sleep(0.1)

    asyncio.run(work())
    batch = http.get(route).json()
    assert batch["status"] == "completed"
    lines = http.get(f"/v1/files/{batch['output_file_id']}/content").text.splitlines()
    assert [json.loads(line)["response"]["body"]["status"] for line in lines] == ["completed"] * 4


@pytest.mark.parametrize("release", [KILLED, BATCHED])
def test_the_killed_servers_videos_are_in_its_log_alone(folder: Path) -> None:
    """So the tests above read the log. This fails once the folder in the repository has been opened in place."""
    (folder / "jobs.sqlite-wal").unlink()
    assert make_api(folder).client().get("/v1/videos").json()["data"] == []


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.timeout(4 * TIMEOUT)
@pytest.mark.parametrize("release", [KILLED])
def test_a_server_makes_the_videos_that_the_killed_one_had_begun(folder: Path, answers: Answers, tmp_path: Path) -> None:
    key = make_api(folder).key("local")  # its database has keys
    with (
        (tmp_path / "log").open("wb") as log,
        running_server(CONFIG, port=free_port(), start_timeout=TIMEOUT, log=log, data=folder) as server,
        Client(server.url, api_key=key) as client,
    ):
        for video_id in unfinished(answers):
            client.download(client.wait(video_id, timeout=2 * TIMEOUT), tmp_path / f"{video_id}.mp4")
    made = [read_remote_video(file.read_bytes(), name="miniature").shape for file in tmp_path.glob("*.mp4")]
    assert made == [VideoShape(33, 128, 128, 16.0)] * 2
