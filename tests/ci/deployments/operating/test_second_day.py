"""The operator's commands, with a real dispatcher and replicas on the stand-in for Serve."""

import csv
import json
from types import SimpleNamespace

import pytest

from aiprod.cli.serving import drain, operator
from aiprod_components.architectures.remote import engine
from deployments.api import cluster_drain
from deployments.dispatcher import dispatcher
from deployments.jobs import bulk
from tests.support.bodies import image_url, picture
from tests.support.commands import aiprod, refused, run
from tests.support.components.architectures.remote.engines import VllmOmni, running
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.moderation.stand_in import verdict
from tests.support.scripted import Answer
from tests.support.whole_server import SHORT, whole_server


@pytest.fixture(autouse=True)
def _hurry(monkeypatch):
    for module in (drain, operator, engine):
        monkeypatch.setattr(module, "POLL_SECONDS", 0.02)
    monkeypatch.setattr(dispatcher, "SURVEY_SECONDS", 0.05)
    for name in drain.RAY_NODE_VARIABLES:
        monkeypatch.delenv(name, raising=False)


def say(server, command):
    result = aiprod(*command.split(), "--server", server.server.url)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_an_outages_jobs_are_retried_checked_again_and_billed(tmp_path, moderator, monkeypatch):
    moderator.on_text = lambda text: verdict(text, flagged="fight" in text)
    moderator.on_image = lambda item: verdict(item) if len(moderator.pictures) <= 1 else None
    monkeypatch.setattr(bulk, "JOBS_PER_PAGE", 1)
    with whole_server(tmp_path, keys=True, moderation=moderator.settings()) as server:
        monkeypatch.setenv("AIPROD_API_KEY", server.api.key("ops", "operator"))
        lost = server.make({**SHORT, "input_reference": image_url(picture()), "user": "u1"})["id"]
        blocked = server.make({**SHORT, "prompt": "a fight"})["id"]
        assert "moderation_unavailable" in say(server, "operator status")
        assert lost in say(server, "operator jobs --error moderation_unavailable")
        assert "u1" in say(server, f"operator show {lost}")
        assert "moderation_unavailable" in say(server, f"jobs show {lost}")

        moderator.on_image = verdict
        assert say(server, f"operator retry --tenant a {lost} {blocked}") == "2 jobs retried\n"
        assert server.ended(lost)["status"] == "completed"
        assert server.http.get(f"/v1/videos/{lost}/content").is_success
        assert server.runs.count("draft") == 1
        assert server.ended(blocked)["error"]["code"] == "moderation_blocked"
        assert "tenant=a" in say(server, "operator log --action retry")

        line = {"user": "u2", **SHORT}
        batch = server.client.create_batch(server.client.upload_requests([("1", line)]))
        eventually(lambda: server.client.retrieve_batch(batch).is_final)
        rows = csv.DictReader(say(server, "usage --csv").splitlines())
        completed = {row["user"]: row["completed"] for row in rows if row["key"]}
        assert completed == {"": "0", "u1": "1", "u2": "1"}
        assert "u2" in say(server, "usage --group-by user")


def test_a_retry_asks_another_server_again_whose_answer_was_lost(tmp_path, monkeypatch):
    monkeypatch.setattr(engine, "JOB_ID_WAIT_SECONDS", 0.05)
    with running(VllmOmni()) as other:
        other.answers = {"POST /v1/videos": Answer(b"{}", headers={"content-length": "2"}, cut=0)}
        families = [{"name": "h3", "url": f"{other.url}/v1", "engine": "vllm-omni"}]
        with whole_server(tmp_path, families=families) as server:
            video = server.make({"prompt": "a ball", "num_frames": 9, "size": "64x64"})
            other.answers = {}
            assert say(server, f"operator retry {video['id']}") == "1 job retried\n"
            assert server.ended(video["id"])["status"] == "completed"


@pytest.mark.parametrize(("stop", "go_on"), [("drain", "drain --undo"), ("operator pause", "operator resume")])
def test_the_running_job_ends_and_the_next_one_waits(tmp_path, stop, go_on):
    with whole_server(tmp_path) as server:
        jobs = server.api.storage.jobs
        server.held.add("draft")
        first = server.ask(SHORT)
        eventually(lambda: "prompt" in server.runs)
        assert say(server, stop).split()[-1] == "1"
        second = server.ask(SHORT)
        server.held.clear()
        say(server, f"{stop} --wait")
        assert (jobs.get(first).status, jobs.get(second).attempt) == ("completed", 0)
        say(server, go_on)
        assert server.ended(second)["status"] == "completed"


def test_without_a_head_a_drain_is_refused_and_a_pause_works(tmp_path, monkeypatch):
    for name in ("SET_FLAG_TIMEOUT_SECONDS", "PROGRESS_TIMEOUT_SECONDS"):
        monkeypatch.setattr(cluster_drain, name, 0.05)
    with whole_server(tmp_path) as server:
        server.cluster.has_head.clear()
        try:
            assert server.http.post("/v1/operator/drain").status_code == 503
            status = server.client.set_paused(True)
        finally:
            server.cluster.has_head.set()
    assert (status["paused"], status["draining"], status["held_jobs"]) == (True, None, None)


def test_a_node_drains_its_own_cluster_with_or_without_a_key(tmp_path, monkeypatch):
    monkeypatch.setattr(drain, "_drain_through_ray", lambda is_draining: iter([lambda: 77]))
    with whole_server(tmp_path, keys=True) as server:
        key = server.api.key("ops", "operator")
        monkeypatch.setenv("AIPROD_SERVER", server.server.url)
        for address, given, held in (("127.0.0.1", "", "77"), ("head", key, "77"), ("127.0.0.1", key, "0")):
            monkeypatch.setenv("RAY_ADDRESS", f"{address}:6379")
            monkeypatch.setenv("AIPROD_API_KEY", given)
            assert aiprod("drain").stdout.split()[-1] == held


def test_nothing_is_cancelled_without_a_filter_or_a_yes(tmp_path, monkeypatch):
    monkeypatch.setattr(operator, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))
    with whole_server(tmp_path) as server:
        server.held.add("prompt")
        video = server.ask(SHORT)
        assert "--all" in refused(run("operator", "cancel", server=server.server.url), code=2)
        assert run("operator", "cancel", "--all", server=server.server.url).exit_code == 1
        assert json.loads(say(server, "operator cancel --all --yes --json"))["ids"] == [video]


@pytest.mark.slow
def test_a_cluster_on_ray_serve_is_drained_through_its_api(graph):
    with graph.client() as client:
        try:
            assert aiprod("drain", "--wait", "--server", graph.url).exit_code == 0
            path = f"/v1/videos/{client.post('/v1/videos', json=SHORT).json()['id']}"
            assert client.get(path, params={"wait": 2}).json()["status"] == "queued"
        finally:
            assert aiprod("drain", "--undo", "--server", graph.url).exit_code == 0
        assert client.get(path, params={"wait": 100}).json()["status"] == "completed"
