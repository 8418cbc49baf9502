"""MiniMax-H3 and JoyAI-Echo on a Serve cluster, with a deployment for each stage."""

import copy
import os
import signal
import time

import pytest
import torch

from aiprod_components.media.audio import read_audio
from aiprod_components.media.footage import probe_footage
from aiprod_components.stages import stages_of
from aiprod_components.values import Footage
from deployments.replica import sampler_checkpoints
from tests.support.components.architectures.diffusers.asking import pattern, sent
from tests.support.components.architectures.modular import original, original_echo
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.deployments.faults.counting import steps_of, wait_for
from tests.support.deployments.faults.drafts import kept_steps
from tests.support.graph import TIMEOUT
from tests.support.small_videos import run_steps

pytestmark = [pytest.mark.timeout(3 * TIMEOUT)]


# A model -> a request, and the seconds of its video.
REQUESTS = {
    "h3": (original.BODY | {"input_reference": sent(pattern(64))}, 124 / 24),
    "echo": (original_echo.BODY | {"input_reference": sent(pattern(64)), "reference_images": [sent(pattern(80, shift=9))]}, 17 / 25),
}


@pytest.fixture(params=REQUESTS)
def name(request):
    return request.param


@pytest.fixture
def model(name, request):
    """The same model in this process."""
    return request.getfixturevalue("served")() if name == "h3" else request.getfixturevalue("served_echo")


@pytest.fixture
def pools(graph, name, model):
    config = copy.deepcopy(dict(graph.config))
    miniature, api = config["applications"]
    like = next(each for each in miniature["deployments"] if each["name"] == "text_encoder") | {"ray_actor_options": {"num_cpus": 0.05}}
    deployments = [like | {"name": stage} for stage in stages_of(model.family)]
    args = {"name": name, "weights": str(model.family.folder), "precision": "float32", "reference": True}
    config["applications"].insert(1, {**miniature, "name": name, "args": args, "deployments": deployments})
    api["args"]["families"].append(args)
    graph.deploy(config, wait=True)
    yield graph
    graph.deploy(graph.config, wait=True)


def test_a_client_gets_a_video_with_audio_from_five_pools(pools, name, model):
    body, seconds = REQUESTS[name]
    with pools.client() as http:
        video = http.post("/v1/videos", json={"model": name, **body}).json()["id"]
        job = await_all(pools, [video], patience=TIMEOUT)[video]
        assert job["status"] == "completed", job
        file = probe_footage(Footage(http.get(f"/v1/videos/{video}/content").content))
    assert {each["stage"] for each in job["stages"]} == set(stages_of(model.family))
    assert job["frames_sha256"] == model.make(**body)
    assert file.sound_channels == 2 and file.sound_seconds == pytest.approx(seconds, abs=0.1)


@pytest.mark.parametrize("name", ["h3"])
def test_after_a_killed_denoiser_the_frames_and_the_audio_are_those_of_diffusers(pools, model, h3):
    steps = 100
    body = original.BODY | {"model": "h3", "size": "192x192", "num_inference_steps": steps}
    (denoiser,) = pids_of("denoiser", application="h3")
    with pools.client() as http:
        video = http.post("/v1/videos", json=body).json()["id"]
        wait_for(http, video, stage="denoiser")
        os.kill(denoiser, signal.SIGSTOP)  # so that a state is due, however fast the machine is
        time.sleep(sampler_checkpoints.INTERVAL_SECONDS)
        os.kill(denoiser, signal.SIGCONT)
        while not (kept := kept_steps(pools)):
            wait_for(http, video, stage="denoiser")
        os.kill(denoiser, signal.SIGKILL)
        job = await_all(pools, [video], patience=TIMEOUT)[video]
        assert job["status"] == "completed", job
        resumed = http.get(f"/v1/videos/{video}/content").content
    assert 0 < steps_of("denoiser", application="h3") <= steps - max(kept.values())
    expected = original.run_original(original.load_original(h3), width=192, height=192, num_inference_steps=steps + 1)
    assert job["frames_sha256"] == original.frames_digest(expected)
    alone = run_steps(model.read(**body | {"model": None}).plan, model.stages)
    assert torch.equal(alone["sound"].samples, expected["audio"])
    heard, meant = (read_audio(Footage(file), sample_rate=32_000, start=0.0, seconds=5.0) for file in (resumed, alone["video"].data))
    assert heard.any() and (heard == meant).all()
