"""Many videos through Ray Serve's own proxy: its back-pressure, and an ingress that dies. A worker stands in for the stages."""

import itertools
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
import ray

from aiprod_client import Client, VideoSettings
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.video_pb2 import CreateVideosRequest, Video
from aiprod_client.video_pb2_grpc import VideoServiceStub
from testbed.servers.api import make_api
from tests.support.graph import ROOT, TIMEOUT, Graph, graph_config, running_graph
from tests.support.served import working

QUEUE, VIDEOS = 3, 40
TINY = {"size": "64x64", "num_frames": 5, "num_inference_steps": 2}

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(2 * TIMEOUT)]


def balls(number: int) -> Iterator[tuple[str, VideoSettings]]:
    return (("a red ball", VideoSettings(**TINY, seed=seed)) for seed in range(number))


def test_streams_on_a_cluster() -> None:
    """In a process of its own: this one may be in the shared cluster, whose queue is long."""
    subprocess.run([sys.executable, "-m", "tests.slow.deployments.api.grpc.test_streams_on_serve"], cwd=ROOT, check=True)


def main() -> None:
    config = graph_config()
    api = config["applications"][-1]
    api["args"]["queue"] = {"max_queued": QUEUE}
    api["deployments"][0]["health_check_period_s"] = 1
    with running_graph({**config, "applications": [api]}) as graph:
        check_that_a_full_queue_stops_the_sender(graph)
        with working(make_api(graph.data)):
            check_that_a_lost_ingress_costs_and_doubles_no_video(graph)


def check_that_a_full_queue_stops_the_sender(graph: Graph) -> None:
    small = CreateVideosRequest(request=ask_for(*next(balls(1))))
    large, sent = CreateVideosRequest(request={"files": {"input_reference": bytes(1_000_000)}}), itertools.count()
    requests = itertools.chain([small] * (QUEUE + 1), (large for _ in itertools.takewhile(lambda number: number < 500, sent)))
    with grpc.insecure_channel(f"127.0.0.1:{graph.grpc_port}") as channel:
        answers = VideoServiceStub(channel).CreateVideos(requests, metadata=[("application", "api")])
        assert [next(answers).WhichOneof("outcome") for _ in range(QUEUE + 1)] == ["created"] * QUEUE + ["waiting"]
        time.sleep(3)
        assert (taken := next(sent)) < 100, f"{taken} MB were taken, more than HTTP/2's window holds"
        answers.cancel()


def check_that_a_lost_ingress_costs_and_doubles_no_video(graph: Graph) -> None:
    results: list[Any] = []
    with GrpcClient(f"127.0.0.1:{graph.grpc_port}") as client, Client(graph.url) as http:
        for result in client.follow(client.create_many(balls(VIDEOS)), in_flight=4):
            results.append(result)
            if len(results) == 1:
                [ingress] = [each for each in ray.util.list_named_actors(all_namespaces=True) if "#ingress#" in each["name"]]
                ray.kill(ray.get_actor(ingress["name"], namespace=ingress["namespace"]))
        ended = sorted((result.index, result.video.seed, result.video.status) for result in results)
        assert ended == [(seed, seed, Video.COMPLETED) for seed in range(VIDEOS)], results
        assert len(list(client.videos())) == QUEUE + VIDEOS, "the request that waited went with its stream"
        assert [result.error for result in http.follow(http.create_many(balls(4)))] == [None] * 4


if __name__ == "__main__":
    main()
