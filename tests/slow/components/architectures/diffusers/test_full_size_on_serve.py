"""The main job: `aiprod serve`, without options for speed, serves a whole Wan 2.1 1.3B to OpenAI's client.

The weights are random and take 7 GB on the disk. The text encoder has one layer.
"""

import io
import shutil
import signal
import subprocess
import sys
from dataclasses import replace

import av
import numpy as np
import pytest
from openai import OpenAI

from aiprod.cli.serving.local_server import free_port
from aiprod.cli.serving.server_setup import child_environment
from testbed.models.wide_wans import PUBLISHED, UMT5, write_model

# Two cores without instructions for bfloat16 need minutes for a single pass.
pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.timeout(3600)]

MODEL = replace(PUBLISHED["1.3b"], text_encoder=UMT5 | {"num_layers": 1})
WIDTH = 832
HEIGHT = 480
ONE_PASS = {"num_frames": 5, "num_inference_steps": 1, "guidance_scale": 1.0, "seed": 0}


@pytest.fixture
def weights(tmp_path):
    folder = write_model(tmp_path, MODEL)
    yield folder
    shutil.rmtree(folder)  # pytest keeps the folders of several runs


@pytest.fixture
def client(weights, tmp_path):
    port = free_port()
    command = [sys.executable, "-m", "aiprod.cli.main", "serve", weights, "--port", str(port), "--data", tmp_path / "data"]
    with subprocess.Popen(command, env=child_environment(), stderr=subprocess.PIPE, text=True) as server:
        try:
            said = ""
            while "ready in" not in said:
                line = server.stderr.readline()
                assert line, f"the server ended before it was ready:\n{said}"
                said += line
            with OpenAI(base_url=f"http://127.0.0.1:{port}/v1", api_key="none needed", max_retries=0) as client:
                yield client
        finally:
            server.send_signal(signal.SIGTERM)
            server.communicate()


def test_the_openai_client_gets_a_video_from_a_whole_wan(client):
    video = client.videos.create_and_poll(prompt="a red ball", size=f"{WIDTH}x{HEIGHT}", extra_body=ONE_PASS, poll_interval_ms=2000)
    assert video.status == "completed", video.error
    with av.open(io.BytesIO(client.videos.download_content(video.id).content)) as file:
        frames = np.stack([frame.to_ndarray(format="rgb24") for frame in file.decode(video=0)])
    assert frames.shape == (5, HEIGHT, WIDTH, 3)
    assert frames.std(axis=(1, 2)).min() > 2, "a frame is blank"
