"""A model on another server beside the miniature, on one cluster: its stage is killed while the server makes a video."""

import os
import signal
from collections.abc import Iterator

import httpx2
import pytest

from tests.support.components.architectures.remote.asking import until
from tests.support.components.architectures.remote.deployed import beside_miniature
from tests.support.components.architectures.remote.engines import VIDEO, VllmOmni, running
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.deployments.faults.counting import wait_for
from tests.support.graph import TIMEOUT, Graph


@pytest.fixture
def engine() -> Iterator[VllmOmni]:
    engine = VllmOmni()
    engine.working = "in_progress", 40  # so that the test sees when the job is noted
    with running(engine) as server:
        engine.url = f"{server.url}/v1"
        yield engine


@pytest.fixture
def http(graph: Graph, engine: VllmOmni) -> Iterator[httpx2.Client]:
    with beside_miniature(graph, {"name": "h3", "engine": "vllm-omni", "url": engine.url}) as client:
        yield client


@pytest.mark.slow
@pytest.mark.timeout(3 * TIMEOUT)
def test_a_killed_stage_and_a_cancellation_leave_one_job_each_on_the_server(http: httpx2.Client, graph: Graph, engine: VllmOmni) -> None:
    def begin(prompt: str) -> str:
        video = http.post("/v1/videos", json={"prompt": prompt, "model": "h3", "size": "64x64", "num_frames": 9}).json()["id"]
        wait_for(http, video, stage="engine")
        return video

    cancelled = begin("wait, then cancel")
    assert http.post(f"/v1/videos/{cancelled}/cancel").status_code == 200
    until(lambda: engine.ended)  # Serve does not wait for a cancelled call to end
    assert engine.ended == ["video_1"]

    killed = begin("wait for it")
    (stage,) = pids_of("engine", application="h3")
    os.kill(stage, signal.SIGKILL)
    engine.release.set()
    job = await_all(graph, [killed], patience=TIMEOUT)[killed]
    assert job["status"] == "completed" and pids_of("engine", application="h3") != [stage], job
    assert http.get(f"/v1/videos/{killed}/content").content == VIDEO
    until(lambda: not engine.jobs)
    assert len(engine.asked) == 2
