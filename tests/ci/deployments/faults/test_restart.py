"""Start a server over what a killed one left: queued and running jobs go on by themselves, a release's too."""

import os
import shutil
import signal
import time
from contextlib import contextmanager

import httpx2
import pytest

from aiprod.cli.serving.local_server import free_port, running_server
from deployments.config.settings import ApiArgs
from deployments.storage.stores import open_storage
from tests.promises.surface import RELEASED
from tests.support.graph import TIMEOUT, write_shared_config
from tests.support.loopback import LOOPBACK

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * TIMEOUT)]

LONG = {"prompt": "a red ball", "num_frames": 17, "size": "64x64", "num_inference_steps": 60, "seed": 1}
SMALL = {"prompt": "a blue ball", "num_frames": 5, "size": "64x64", "num_inference_steps": 2}


def get(client, video_id):
    return client.get(f"/v1/videos/{video_id}").json()


def ask(client, body):
    answer = client.post("/v1/videos", json=body)
    assert answer.status_code == 200, answer.text
    return answer.json()["id"]


def left_in(client):
    """Return the release's jobs that will be completed."""
    stored = client.get("/v1/videos").json()["data"]
    return [video["id"] for video in stored if video["status"] != "cancelled"]


def statuses_in_the_end(client, ids):
    deadline = time.monotonic() + TIMEOUT
    while (statuses := {get(client, video_id)["status"] for video_id in ids}) & {"queued", "in_progress"}:
        assert time.monotonic() < deadline, statuses
        time.sleep(0.5)
    return statuses


def end(server):
    """Without draining."""
    os.killpg(server.process.pid, signal.SIGKILL)


def storage_of(data):
    return open_storage(ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(data)}))


@pytest.fixture
def data(tmp_path):
    return shutil.copytree(RELEASED / "129f7f1/data", tmp_path / "data")


@pytest.fixture
def start(data, tmp_path):
    """Return a function that starts a server over the data. The release's database has keys, so its client needs one."""

    @contextmanager
    def start():
        with running_server(config, port=free_port(), start_timeout=TIMEOUT, log=log, data=data) as server:
            secret, _ = storage_of(data).keys.create("local", "test", ("read", "write"), None)
            with httpx2.Client(base_url=server.url, headers={"authorization": f"Bearer {secret}"}, timeout=60, **LOOPBACK) as client:
                yield server, client

    config = write_shared_config(tmp_path)
    with (tmp_path / "log").open("wb") as log:
        yield start


def test_queued_jobs_and_that_of_a_lost_dispatcher_go_on(data, start, tmp_path):
    held = storage_of(data).jobs.claim("a lost server's dispatcher", 5.0, ["miniature"])
    with start() as (server, client):
        left = left_in(client)
        assert held.id in left
        statuses = statuses_in_the_end(client, (*left, ask(client, SMALL)))
        assert statuses == {"completed"}, (tmp_path / "log").read_text(errors="replace")[-3000:]
        end(server)


@pytest.mark.slow
def test_queued_and_running_jobs_go_on_after_everything_was_killed(start, tmp_path):
    with start() as (server, client):
        left = left_in(client)
        running = ask(client, LONG)
        queued = [ask(client, {**SMALL, "seed": seed}) for seed in range(4)]
        deadline = time.monotonic() + TIMEOUT
        while (get(client, running)["current"] or {}).get("stage") != "denoiser":  # type: ignore[union-attr]
            assert time.monotonic() < deadline
            time.sleep(0.2)
        end(server)
    with start() as (server, client):
        statuses = statuses_in_the_end(client, (running, *queued, *left))
        assert statuses == {"completed"}, (tmp_path / "log").read_text(errors="replace")[-3000:]
        end(server)
