"""processes killed under load: every job ends completed, once, and none does again what it had finished (the long run: make faults)"""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import httpx2
import pytest

from tests.support.deployments.api.receiver import receiving
from tests.support.deployments.faults.chaos import Blow, await_all, beaten, pids_of, request, strike, submit
from tests.support.deployments.faults.counting import SLOW, steps_of, wait_for
from tests.support.deployments.faults.hanging import hang_a_step
from tests.support.graph import TIMEOUT, Graph

pytestmark = pytest.mark.timeout(2 * TIMEOUT + 60)

JOBS = 12
SMALL = {"prompt": "a red ball", "num_frames": 5, "size": "64x64", "num_inference_steps": 2}
LONG_REFINEMENT = {"prompt": "a red ball", "num_frames": 33, "size": "192x192", "num_inference_steps": 2}
BLOWS = (Blow("denoiser"), Blow("dispatcher"), Blow("refiner"), Blow("ingress"))


def test_jobs_survive_the_death_of_what_works_on_them(graph: Graph):
    with receiving() as receiver:
        with beaten(BLOWS, every_seconds=1) as hits:
            ids = submit(graph, [request(number) for number in range(JOBS)], webhook=receiver.url)
        videos = await_all(graph, ids, patience=TIMEOUT)
        assert len(hits) == len(BLOWS), hits
        assert {video["status"] for video in videos.values()} == {"completed"} and len(set(ids)) == JOBS, videos
        announced = Counter()
        events = set()
        while len(announced) < JOBS:
            headers, payload = receiver.next(timeout=60)
            if headers["webhook-id"] not in events:  # a delivery may come twice, an event is one
                events.add(headers["webhook-id"])
                announced[httpx2.Response(200, content=payload).json()["data"]["id"]] += 1
        assert set(announced) == set(ids) and set(announced.values()) == {1}


def test_a_replica_with_a_hung_step_is_replaced_and_its_job_completes(graph: Graph):
    hung = hang_a_step(graph, number=JOBS + 1)
    assert hung["status"] == "completed" and hung["is_replaced"], hung


@pytest.mark.slow
def test_a_job_killed_in_refinement_does_not_denoise_again(graph: Graph):
    with graph.client() as client:
        video_id = client.post("/v1/videos", json=LONG_REFINEMENT | {"seed": time.time_ns() % 10**6}).json()["id"]
        wait_for(client, video_id, stage="refiner", done=0)
        denoised = steps_of("denoiser")
        assert strike(Blow("refiner"))
        (video,) = await_all(graph, [video_id], patience=TIMEOUT).values()
    assert video["status"] == "completed", video
    lines = Counter(line["step"] for line in video["stages"])
    assert lines["draft"] == lines["refined"] == 1 and steps_of("denoiser") == denoised


def test_a_job_whose_dispatcher_dies_goes_on_where_it_was(graph: Graph):
    with graph.client() as client:
        video_id = client.post("/v1/videos", json=LONG_REFINEMENT | {"seed": time.time_ns() % 10**6}).json()["id"]
        wait_for(client, video_id, stage="refiner", done=0)
        denoised = steps_of("denoiser")
        assert strike(Blow("dispatcher"))
        (video,) = await_all(graph, [video_id], patience=TIMEOUT).values()
    assert video["status"] == "completed" and steps_of("denoiser") == denoised, video
    attempts = {line["step"]: line["attempt"] for line in video["stages"]}
    assert attempts["draft"] == 1 and attempts["video"] == 2


def test_a_cancelled_job_takes_at_most_one_further_step_and_its_replica_takes_the_next(graph: Graph):
    with graph.client() as client:
        before, known = pids_of("denoiser"), steps_of("denoiser")
        jobs = [client.post("/v1/videos", json=SLOW).json()["id"] for _ in range(2)]  # one for each denoiser
        for video_id in jobs:
            wait_for(client, video_id, stage="denoiser", done=0)
        waiting = client.post("/v1/videos", json=SMALL).json()["id"]
        told = sum(client.get(f"/v1/videos/{video_id}").json()["current"]["done"] for video_id in jobs)
        for video_id in jobs:
            assert client.post(f"/v1/videos/{video_id}/cancel").json()["status"] == "cancelled"
        (video,) = await_all(graph, [waiting], patience=TIMEOUT).values()
        assert video["status"] == "completed"
        # The steps that the two had told of, for each at most one that had ended untold and the one under way; then the small job's two.
        assert steps_of("denoiser") - known <= told + 2 * len(jobs) + 2
    assert pids_of("denoiser") == before


@pytest.mark.slow
def test_clients_that_hang_up_cancel_their_jobs_and_free_the_stages(graph: Graph):
    def hang_up(client):
        with pytest.raises(httpx2.ReadTimeout):
            client.post("/v1/videos/sync", json=SLOW, timeout=2)

    with graph.client() as client:
        before, known = pids_of("denoiser"), steps_of("denoiser")
        with ThreadPoolExecutor(4) as clients:  # two for the denoisers, two that wait
            list(clients.map(hang_up, [client] * 4))
        newest = client.get("/v1/videos", params={"limit": 4}).json()["data"]
        videos = await_all(graph, [video["id"] for video in newest], patience=60).values()
        assert [video["status"] for video in videos] == ["cancelled"] * 4
        assert client.post("/v1/videos/sync", json=SMALL).status_code == 200
        assert steps_of("denoiser") - known < SLOW["num_inference_steps"], "of 400 steps few are taken"
    assert pids_of("denoiser") == before
