"""A draft of LTX-2 is finished later."""

from functools import cache

import pytest
import torch

from aiprod_components.pipelines.features.drafts import sampled_step
from deployments.replica.execution import host
from testbed.servers.one_process import Replicas
from tests.support.bodies import body_for
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.finishing import WITH_DRAFTS, check_finishing
from tests.support.parameters import slow_but

FIXED_STEPS = ("distilled", "ic_lora")


@pytest.fixture(scope="module")
def replicas(folder_of):
    return cache(lambda **options: Replicas(family_of(folder_of("2.3"), precision="float32", **options)))


@pytest.mark.parametrize("pipeline", slow_but([name for name in WITH_DRAFTS if name != "native"], "ti2vid_two_stages"))
def test_a_finished_draft_is_the_video_made_at_once(pipeline, replicas, tmp_path, monkeypatch):
    monkeypatch.setattr(host, "SMALL_BYTES", 0)  # in three phases, as on a GPU
    steps = {} if pipeline in FIXED_STEPS else {"num_inference_steps": 4}
    check_finishing(replicas(), tmp_path, body_for(pipeline, **steps))


@pytest.mark.slow
def test_so_it_is_with_the_block_cache_and_fresh_noise(replicas, tmp_path):
    check_finishing(replicas(cache=0.4), tmp_path, body_for("ti2vid_one_stage", num_inference_steps=9, sampler="euler_ancestral"))


def test_a_draft_shows_what_the_network_expects(desk):
    """One Euler step to noise level 0 arrives there."""
    here, sigmas = desk("2.3"), (1.0, 0.9, 0.8, 0.6, 0.4, 0.3, 0.2, 0.0)
    request = here.ask(prompt="a red ball", pipeline="ti2vid_one_stage", seed=1, height=64, width=64, num_frames=9, sigmas=sigmas)
    draft = request.model_copy(update={"draft": True}).plan(here.family)
    short = request.model_copy(update={"sigmas": (*sigmas[: sampled_step(draft).call.steps], 0.0)}).plan(here.family)
    assert torch.allclose(here.run(draft)["draft"].video, here.run(short)["draft"].video, atol=1e-4)  # float32, in another order
