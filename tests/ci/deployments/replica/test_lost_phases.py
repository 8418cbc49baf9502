"""A process that ends in any phase of a call loses no job, and the frames are those of a run in one thread."""

import threading

import pytest

from aiprod_components.architectures.aiprod.denoiser import FlowStage
from aiprod_components.architectures.aiprod.vae_decoder import VAEDecoder
from aiprod_components.stages import vae_decoder
from deployments.replica.execution import call_run, host
from deployments.replica.replica import StageReplica
from tests.support.whole_server import SHORT, whole_server

TIMEOUT = 60
PLACES = {
    "prepare": ("denoiser", FlowStage, "prepare"),
    "compute": ("vae_decoder", VAEDecoder, "frames"),
    "finish": ("vae_decoder", vae_decoder, "make_video"),
    "publish": ("vae_decoder", call_run, "publish"),
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with whole_server(tmp_path_factory.mktemp("phases"), families=[{"name": "miniature"}]) as served:
        yield served


@pytest.fixture
def let_go():
    event = threading.Event()
    yield event
    event.set()


def hold_first_call(owner, name, *, until, patch):
    """Return an event that is set when the function is called for the first time. That call then waits."""
    reached = threading.Event()
    function = getattr(owner, name)

    def held(*arguments, **named):
        if not reached.is_set():
            reached.set()
            until.wait()
        return function(*arguments, **named)

    patch.setattr(owner, name, held)
    return reached


@pytest.mark.parametrize(("seed", "phase"), list(enumerate(PLACES)))
def test_a_killed_process_loses_no_job(seed, phase, server, let_go, monkeypatch):
    stage, owner, name = PLACES[phase]
    body = SHORT | {"seed": seed}
    monkeypatch.setattr(host, "SMALL_BYTES", 0)
    reached = hold_first_call(owner, name, until=let_go, patch=monkeypatch)
    video_id = server.ask(body)
    assert reached.wait(TIMEOUT)
    pool = server.cluster.deployment("miniature", stage)
    (process,) = pool.serving
    pool.start(StageReplica(server.replicas.args, stage, server.cluster))
    process.kill()
    video = server.ended(video_id)
    assert video["status"] == "completed"
    assert server.http.get(f"/v1/videos/{video_id}/content").is_success

    monkeypatch.setattr(host, "SMALL_BYTES", 10**9)
    server.http.delete(f"/v1/videos/{video_id}").raise_for_status()
    again = server.make(body)
    assert not next(each for each in again["stages"] if each["stage"] == "denoiser")["cache_hit"]
    assert again["frames_sha256"] == video["frames_sha256"]


def test_a_stopped_process_finishes_its_calls(server, let_go, monkeypatch):
    monkeypatch.setattr(host, "SMALL_BYTES", 0)
    reached = hold_first_call(vae_decoder, "make_video", until=let_go, patch=monkeypatch)
    server.runs.clear()
    video_id = server.ask(SHORT | {"seed": len(PLACES)})
    assert reached.wait(TIMEOUT)
    pool = server.cluster.deployment("miniature", "vae_decoder")
    (process,) = pool.serving
    pool.start(StageReplica(server.replicas.args, "vae_decoder", server.cluster))

    async def drain():
        process.loop.call_soon(let_go.set)
        await process.end()

    process.run(drain())
    assert server.ended(video_id)["status"] == "completed"
    assert server.runs.count("video") == 1
