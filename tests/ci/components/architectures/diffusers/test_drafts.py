"""A draft of one of diffusers' models is the state after some steps, and is finished later."""

import pytest
import torch

from aiprod_components.calls import Pause
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import NoProgress
from aiprod_components.plan import cost_of
from testbed.servers.one_process import Replicas
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.drafts import body_of, distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.steps import ROUNDING
from tests.support.finishing import check_finishing
from tests.support.parameters import slow_but


@pytest.mark.parametrize("name", one_of_each_class("wan-2.1", turn=1))
def test_a_finished_draft_is_the_video_made_at_once(name, folder_of, tmp_path):
    served = Served(folder_of(name))
    check_finishing(Replicas(served.family), tmp_path, body_of(served))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "fields"),
    [({"split": True}, {}), ({"split": True}, {"boundary_ratio": 0.99}), ({"cache": 1e9}, {"sampler": "lcm"})],
    ids=str,
)
def test_so_it_is_with_two_pools_and_with_the_block_cache(options, fields, folder_of, tmp_path):
    served = Served(folder_of("wan-2.2-a14b"), **options)
    check_finishing(Replicas(served.family), tmp_path, body_of(served, **fields))


@pytest.mark.parametrize("name", slow_but(["wan-2.2-5b", "flux-dev", "mochi", "z-image", "kandinsky-5", "ltx-video-0.9.0"], "flux-dev"))
def test_a_draft_shows_what_the_network_expects(name, folder_of):
    """One Euler step to noise level 0 arrives there."""
    served = Served(folder_of(name))
    denoiser, euler = served.stages["denoiser"], {} if "sampler" in served.family.unsupported_fields else {"sampler": "euler"}
    whole, short = (draft_of(served, steps=None, sigmas=[1, 0.8, *rest, 0], **euler) for rest in ([0.5, 0.2], []))
    assert distance(drawn(denoiser, Pause(whole, 2)), drawn(denoiser, short)) < ROUNDING


@pytest.mark.slow
def test_cogvideox_shows_what_its_scheduler_expects(folder_of):
    served = Served(folder_of("cogvideox"))
    denoiser = served.stages["denoiser"]
    (state,) = denoiser.step([start := denoiser.start(draft_of(served))])
    _, expected = state.carried["stepped"]
    scale = served.whole().vae_scaling_factor_image
    assert torch.allclose(latents_in(denoiser.predict_result(start, state)), expected.permute(0, 2, 1, 3, 4) / scale)


@pytest.mark.slow
def test_a_first_pool_without_a_step_has_no_draft(folder_of):
    served = Served(folder_of("wan-2.2-a14b"), split=True)
    with pytest.raises(InvalidRequestError, match="lower boundary_ratio, or leave draft out"):
        served.stages["denoiser"].run(draft_of(served, boundary_ratio=1, draft=True), NoProgress())


def test_a_draft_of_wan_at_its_defaults_costs_a_third(folder_of):
    served = Served(folder_of("wan-2.1"))
    draft, whole = (served.read(size=None, num_frames=None, draft=is_draft).plan for is_draft in (True, False))
    assert 0.3 < cost_of(draft) / cost_of(whole) <= 1 / 3
