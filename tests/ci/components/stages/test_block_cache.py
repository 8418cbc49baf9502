"""The block cache of the families `miniature` and `aiprod`: what it skips, and that each request has its own."""

from dataclasses import replace
from functools import cache
from typing import Any

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.denoiser import Denoiser, FlowStage, Refiner
from aiprod_components.architectures.aiprod.state import FlowState
from aiprod_components.calls import AudioPin, Denoise, DenoiseAudio, Guidance, LoraUse, Pin, Refine, Sampling
from aiprod_components.errors import ConfigError
from aiprod_components.local import NoProgress
from aiprod_components.stages.offloaded_state import OffloadedState
from aiprod_components.tensors import AudioLatents, Latents
from deployments.config.settings import FamilyArgs
from testbed.instruments.block_cache import Metered
from tests.support.components.stages.calls import SHAPE, VIDEO, some_call
from tests.support.parameters import slow_but

NOTHING, SOME, ALL = 1e-9, 0.2, 1e9  # thresholds, and how much is skipped with them
SIGMAS = tuple(1 - step / 12 for step in range(13))
EVERY_PASS = Guidance(3.0, stg_scale=1.0, stg_blocks=(0, 1, 3), modality_scale=2.0)
GUIDED = replace(some_call(), sampling=Sampling(SIGMAS, Guidance(3.0), 1))
SHORT = replace(GUIDED, sampling=Sampling((0.9, 0.8, 0.7, 0.0), EVERY_PASS, 1))
DRAFT = Latents(torch.randn(SHAPE, generator=torch.Generator().manual_seed(0)))
AUDIO = AudioLatents(torch.ones(1, 32, make_family("miniature").grid.audio_tokens_of(VIDEO), 1))
CALLS: dict[str, Denoise | DenoiseAudio | Refine] = {
    "every kind of pass": SHORT,
    "two questions a step": replace(SHORT, sampling=replace(SHORT.sampling, sampler="heun")),
    "a LoRA": replace(SHORT, loras=(LoraUse("distilled", 1.0),)),
    "a first frame": replace(SHORT, pins=(Pin(DRAFT, 0, 1.0, (0, 1)),)),
    "a given sound": replace(SHORT, audio_pins=(AudioPin(AUDIO, 0, (0, AUDIO.audio.shape[2])),)),
    "sound alone": DenoiseAudio(SHORT.prompt_embeds, VIDEO, SHORT.sampling),
    "refining": Refine(SHORT.prompt_embeds, DRAFT, VIDEO, SHORT.sampling),
}


@cache
def stage_with(threshold: float, *, refines: bool = False) -> FlowStage:
    return (Refiner if refines else Denoiser)(make_family("miniature", cache=threshold), device=torch.device("cpu"))


def result_of(call: Denoise | DenoiseAudio | Refine, threshold: float) -> torch.Tensor:
    result = stage_with(threshold, refines=isinstance(call, Refine)).run(call, NoProgress())
    return torch.cat([part.flatten() for part in vars(result).values() if isinstance(part, torch.Tensor)])


def latents_of(state: FlowState) -> torch.Tensor:
    return torch.cat([state.video_stream.x.flatten(), state.audio_stream.x.flatten()])


def skipped(before: FlowState, after: FlowState) -> set[str]:
    return {kind for kind, computed in before.block_cache.items() if after.block_cache[kind] is computed}


def after_steps(count: int, stage: FlowStage, state: FlowState) -> FlowState:
    for _ in range(count):
        (state,) = stage.step([state])
    return state


@pytest.mark.parametrize("name", slow_but(CALLS, "every kind of pass", "sound alone", "refining"))
def test_a_threshold_below_every_change_changes_no_bit(name: str):
    assert torch.equal(result_of(CALLS[name], NOTHING), result_of(CALLS[name], 0.0))


@pytest.mark.parametrize("name", CALLS)
def test_a_threshold_above_every_change_skips_all_but_the_first_pass_of_each_kind(name: str):
    metered = Metered(stage_with(ALL, refines=name == "refining"))
    metered.run(CALLS[name], NoProgress())
    assert metered.passes == {False: 4, True: 8}


def test_a_greater_threshold_moves_the_result_further():
    exact, near, far = (result_of(GUIDED, threshold) for threshold in (0.0, SOME, ALL))
    assert 0 < (near - exact).norm() < (far - exact).norm()


def test_a_pass_that_skips_at_the_remembered_point_predicts_what_it_did_there():
    stage = stage_with(SOME)
    state = stage.start(SHORT)
    (computed,) = stage.step([state])
    (again,) = stage.step([replace(state, block_cache=computed.block_cache)])
    assert len(skipped(computed, again)) == 4
    torch.testing.assert_close(latents_of(again), latents_of(computed), rtol=1e-4, atol=1e-4)  # float32: a difference is added again


def test_requests_that_share_steps_skip_what_each_skips_alone_and_keep_their_loras():
    stage = stage_with(SOME)
    calls = [
        replace(GUIDED, loras=(LoraUse("canny", 0.7),)),
        replace(some_call(length=7), sampling=Sampling(SIGMAS, EVERY_PASS, 2)),
        replace(GUIDED, sampling=Sampling(SIGMAS, Guidance(), 3, "heun"), loras=(LoraUse("distilled", 1.0),)),
    ]
    alone = together = [after_steps(ahead, stage, stage.start(call)) for ahead, call in zip((3, 0, 1), calls, strict=True)]
    decisions: list[list[set[str]]] = []
    for _ in range(6):
        next_alone, next_together = [stage.step([state])[0] for state in alone], stage.step(together)
        decisions.append(list(map(skipped, together, next_together, strict=True)))
        assert decisions[-1] == list(map(skipped, alone, next_alone, strict=True))
        alone, together = next_alone, next_together
    assert any(any(step) and not all(step) for step in decisions), "no step has a request that skips beside one that does not"
    torch.testing.assert_close(
        list(map(latents_of, together)), list(map(latents_of, alone)), rtol=1e-3, atol=1e-3
    )  # summed in another order


@pytest.mark.parametrize("way", ["kept", "parked", "repeated"])
def test_a_request_goes_on_with_what_it_remembered(way: str):
    stage = stage_with(ALL)
    state = after_steps(1, stage, stage.start(SHORT))
    expected = after_steps(2, stage, state)
    again = {
        "kept": stage.resume(stage.start(SHORT), stage.save_checkpoint(state)),
        "parked": OffloadedState(state).restore(),
        "repeated": state,
    }[way]
    assert torch.equal(latents_of(after_steps(2, stage, again)), latents_of(expected))


def test_a_step_that_skips_has_a_preview_of_its_own():
    stage = stage_with(ALL)
    start, first, second = (after_steps(count, stage, stage.start(GUIDED)) for count in range(3))
    computed, skipping = stage.preview(start, first), stage.preview(first, second)
    assert skipping.shape == computed.shape and not torch.equal(skipping, computed)


def test_without_the_option_nothing_is_remembered():
    stage = stage_with(0.0)
    assert not after_steps(1, stage, stage.start(SHORT)).block_cache


@pytest.mark.parametrize("family", [{"name": "miniature"}, {"name": "aiprod", "weights": "random"}])
def test_the_option_comes_from_the_config_and_is_in_the_fingerprint(family: dict[str, Any]):
    default, off, low, high = (FamilyArgs(**family, cache=given).make().fingerprint for given in (None, 0, 0.05, 0.1))
    assert default == off and len({off, low, high}) == 3


def test_a_far_too_large_threshold_is_served_with_a_warning():
    usual, large = (make_family("miniature", cache=threshold).warning for threshold in (0.2, 10))
    assert usual is None and large.startswith("cache 10 skips") and large.endswith("such as 0.1, or 0 for off")


@pytest.mark.parametrize("threshold", [-0.1, float("nan"), float("inf")])
def test_what_is_no_threshold_is_refused(threshold: float):
    with pytest.raises(ConfigError, match=r"cache .* is no threshold"):
        make_family("miniature", cache=threshold)
