"""The simulated GPU of `benchmarks.idle_gpus` fits the real replica, and accounts for its time."""

import io
import time

import av
import numpy as np
import pytest

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures import make_family
from aiprod_components.pipelines import parse_request
from testbed.footage import real_frames
from testbed.servers.one_process import OneProcess, Replicas
from testbed.simulated_gpu.device import CARD
from testbed.simulated_gpu.replica import on_simulated_gpu
from testbed.simulated_gpu.timeline import COMPUTING, NO_CALL, Span, Timeline, explain_idle


def test_a_job_takes_its_rehearsed_time_and_shows_the_footage(folder_of, tmp_path):
    family = make_family("simulated", weights=str(folder_of("wan-2.1")))
    fields = {"prompt": "a rabbit", "num_frames": 17, "num_inference_steps": 2, "guidance_scale": 1.0}
    footage = real_frames(17, width=64, height=64)
    timeline = Timeline(tmp_path / "card")
    timeline.reset(stretch=0)
    with on_simulated_gpu(timeline, lambda height, width: footage) as device:
        server = OneProcess(tmp_path, Replicas(family, shared=True))
        loading = device.count_seconds()
        video = server.make({**fields, "size": "64x64"})
    assert video["status"] == "completed", video["error"]

    plan = parse_request({**fields, "width": 64, "height": 64}, family=family).plan(family)
    rehearsed = sum(needs.gpu_seconds(CARD) for needs in Rehearsal(family, plan).steps.values())
    assert device.count_seconds() - loading == pytest.approx(rehearsed, rel=0.05)  # a replica also parks states
    with av.open(io.BytesIO(server.client.get(f"/v1/videos/{video['id']}/content").content)) as file:
        frames = np.stack([frame.to_ndarray(format="rgb24") for frame in file.decode(video=0)])
    assert np.abs(frames.astype(int) - footage).mean() < 10  # of 255 levels; the mp4 halves the colours' resolution


def test_processes_take_turns_on_a_gpu_for_their_stretched_time(tmp_path):
    Timeline(tmp_path).reset(stretch=4)
    now = time.monotonic()
    first = Timeline(tmp_path).book(1000, stage="text_encoder")
    second = Timeline(tmp_path).book(10, stage="vae_decoder")
    assert first >= now + 4000
    assert second - first == pytest.approx(40)


def test_each_idle_second_of_a_window_has_one_cause():
    spans = [
        Span(0, 3, "vae_decoder", COMPUTING),
        Span(2, 5, "vae_decoder", "encode"),
        Span(3, 5, "vae_encoder", "read"),
        Span(5, 7, "vae_encoder", COMPUTING),
        Span(12, 13, "denoiser", COMPUTING),
    ]
    assert explain_idle(spans, 1, 10) == {NO_CALL: 3, "vae_decoder: encode": 1, "vae_encoder: read": 1}
