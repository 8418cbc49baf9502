"""A stream with moderation through `aiprod serve`: Ray Serve's own proxies and handles."""

import json
import signal
import subprocess
import sys

import httpx2
import pytest

from aiprod.cli.serving.local_server import free_port
from aiprod.cli.serving.server_setup import child_environment
from aiprod_client import Client, VideoFailedError
from aiprod_client.grpc_client import GrpcClient
from aiprod_components.media.decode import decode_video
from tests.support.deployments.moderation.stand_in import moderations, verdict
from tests.support.whole_server import LONG

pytestmark = [pytest.mark.cluster]


@pytest.fixture
def served(tmp_path):
    port, grpc_port, file = free_port(), free_port(), tmp_path / "moderation.yaml"
    options = ["--port", port, "--grpc-port", grpc_port, "--data", tmp_path, "--moderation", file]
    with moderations() as moderator:
        file.write_text(json.dumps(moderator.settings()))
        command = [sys.executable, "-m", "aiprod.cli.main", "serve", *map(str, options)]
        with subprocess.Popen(command, env=child_environment(), stderr=subprocess.PIPE, text=True) as server:
            try:
                assert any(line.startswith("ready in") for line in server.stderr)
                with Client(f"http://127.0.0.1:{port}") as client, GrpcClient(f"127.0.0.1:{grpc_port}") as grpc:
                    yield moderator, client, grpc
            finally:
                server.send_signal(signal.SIGTERM)
                server.communicate()


@pytest.mark.slow
def test_a_checked_stream_is_played_and_one_that_is_refused_is_broken_off(served):
    moderator, client, grpc = served
    with httpx2.Client(base_url=client.base_url, trust_env=False, timeout=120) as http:
        video_id = http.post("/v1/videos", json=LONG).json()["id"]
        whole = http.get(f"/v1/videos/{video_id}/stream").content
        assert whole == b"".join(client.play(video_id)) == b"".join(grpc.play(video_id)) and len(decode_video(whole)) == 65
        assert sum(line.verdict is not None for line in client.wait(video_id).stages) == 5

        # One part passes; the others are refused once it has arrived.
        moderator.items.clear()
        moderator.on_image = lambda item: verdict(item) if len(moderator.pictures) <= 3 else moderator.closing.wait() and refusal(item)
        video_id = http.post("/v1/videos", json={**LONG, "seed": 4, "num_inference_steps": 30}).json()["id"]
        with http.stream("GET", f"/v1/videos/{video_id}/stream") as answer:
            pieces = answer.iter_bytes()
            assert next(pieces) and client.retrieve(video_id).status == "in_progress"
            moderator.closing.set()
            with pytest.raises(httpx2.TransportError):
                list(pieces)
    with pytest.raises(VideoFailedError, match="moderation has refused the frame"):
        list(client.play(video_id))


def refusal(item):
    return verdict(item, flagged=True)
