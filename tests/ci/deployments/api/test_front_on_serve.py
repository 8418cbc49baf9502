"""In Serve's own proxy, the front sends large files and lets a burst wait; the router spreads videos over idle denoisers."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from aiprod_client.grpc_client import GrpcClient
from tests.support.graph import TIMEOUT

BALL = {"prompt": "a red ball", "size": "64x64", "num_frames": 5, "num_inference_steps": 2}

pytestmark = pytest.mark.timeout(2 * TIMEOUT)


def test_a_large_file_arrives_whole_over_both_protocols(graph):
    content = random.Random(1).randbytes(5_000_000)
    with graph.client() as http, GrpcClient(f"127.0.0.1:{graph.grpc_port}") as client:
        video_id = http.post("/v1/videos/sync", json=BALL | {"seed": 8501}).headers["x-aiprod-video-id"]
        next(graph.data.rglob(f"{video_id}/*/video")).write_bytes(content)
        assert http.get(f"/v1/videos/{video_id}/content").content == content
        assert client.download(video_id) == content
        http.delete(f"/v1/videos/{video_id}").raise_for_status()


def test_a_burst_of_requests_is_answered(graph):
    with graph.client() as http, ThreadPoolExecutor(60) as threads:
        answers = threads.map(lambda _: http.get("/v1/videos", params={"limit": 1}), range(60))
        assert {answer.status_code for answer in answers} == {200}


def test_a_second_long_video_takes_the_idle_denoiser(graph):
    long = {"prompt": "a red ball", "size": "256x256", "pipeline": "ti2vid_one_stage", "num_inference_steps": 100}
    with graph.client() as http:
        busy = http.post("/v1/videos", json=long | {"seed": 8502}).json()["id"]
        try:
            while not http.get(f"/v1/videos/{busy}", params={"wait": 0.3}).json()["progress"]:
                pass
            ids = [http.post("/v1/videos/sync", json=BALL | {"seed": 8510 + seed}).headers["x-aiprod-video-id"] for seed in range(3)]
        finally:
            http.post(f"/v1/videos/{busy}/cancel")
        receipts = [receipt for each in ids for receipt in http.get(f"/v1/videos/{each}").json()["stages"]]
    assert len({receipt["replica"] for receipt in receipts if receipt["stage"] == "denoiser"}) == 1
