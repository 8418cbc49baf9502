"""The served denoisers apply samplers and guidance as defined, to video and audio.

Their networks are stand-ins with a known estimate of the clean latents for each pass. The samplers and
`combine` are compared with their papers in tests/quick/components/diffusion.
"""

from dataclasses import replace
from itertools import pairwise

import pytest
import torch
from torch.testing import assert_close

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod import network as aiprod
from aiprod_components.architectures.ltx2 import network as ltx2
from aiprod_components.calls import AudioPin, Denoise, DenoiseAudio, Guidance, Guide, Pin, Projection, Refine, Sampling
from aiprod_components.diffusion.guiders import combine
from aiprod_components.diffusion.samplers import SAMPLERS, STOCHASTIC, Point, advance
from aiprod_components.local import LocalStages
from aiprod_components.stages.guided_step import RowPrediction
from aiprod_components.tensors import AudioLatents, Latents
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.known_clips import CPU, noise
from tests.support.aiprod.training.oracles import implied_noise, is_standard_normal
from tests.support.components.architectures.ltx2.fixtures import _no_previews
from tests.support.components.stages.calls import some_prompt
from tests.support.tiny_models import make_folder, write_aiprod

__all__ = ["_no_previews"]

VIDEO = VideoShape(num_frames=33, height=96, width=96, frame_rate=16.0)
PROMPT = some_prompt(5)
SIGMAS = (1.0, 0.85, 0.7, 0.5, 0.2, 0.0)
PHASES = {"conditional": 0.0, "unconditional": 0.3, "perturbed": -0.5, "isolated": 0.7}
LAGS = {"aiprod": 4.0, "ltx2": 1.0}  # the odds of the audio's noise level, over the video's
PROJECTION = Projection(parallel=0.3, threshold=0.15, momentum=-0.5)
OF_VIDEO = Guidance(3.0, rescale=0.6, stg_scale=0.8, stg_blocks=(1,), projection=PROJECTION, interval=(0.5, 0.85), modality_scale=1.5)
OF_AUDIO = replace(OF_VIDEO, scale=2.0, rescale=0.2, stg_scale=0.4, modality_scale=2.5)
GUIDED = Sampling(SIGMAS, OF_VIDEO, seed=1, audio_guidance=OF_AUDIO)
PLAIN = Sampling(SIGMAS, Guidance(), seed=1)
ROUNDING = {"rtol": 1e-4, "atol": 1e-4}  # of float32, which guidance amplifies


def estimate(kind, x, sigma):
    return torch.sin(x + sigma + PHASES[kind])


def velocity(kind, x, sigma):
    return torch.where(sigma > 0, (x - estimate(kind, x, sigma)) / sigma, 100.0)


def kind_of(row):
    if row.embeds.shape != PROMPT.embeds.shape:
        return "unconditional"
    if row.skipped_blocks == OF_VIDEO.stg_blocks:
        return "perturbed"
    return "conditional" if row.has_cross_attention else "isolated"


@pytest.fixture(autouse=True)
def asked(monkeypatch):
    """Replaces the networks, and gets the rows that AIPROD's is asked."""
    rows_seen = []

    def of_aiprod(network, rows, *, video):
        rows_seen.extend(rows)
        return [RowPrediction(*(each and velocity(kind_of(row), *each) for each in (row.video_input, row.audio_input))) for row in rows]

    def of_ltx2(network, rows, *, video):
        return [RowPrediction(*(velocity(row.kind, x, row.sigma) for x in (row.video_input, row.audio_input))) for row in rows]

    monkeypatch.setattr(aiprod.FlowNetwork, "predict", of_aiprod)
    monkeypatch.setattr(ltx2.JointNetwork, "predict", of_ltx2)
    return rows_seen


@pytest.fixture(scope="module")
def stages(tmp_path_factory):
    folders = {"aiprod": write_aiprod(tmp_path_factory.mktemp("aiprod")), "ltx2": make_folder(tmp_path_factory.mktemp("ltx2"), "2.3")}
    families = {name: make_family(name, weights=str(folder), precision="float32") for name, folder in folders.items()}
    return {name: LocalStages(family, device=CPU) for name, family in families.items()}


def states_of(call, stages):
    stage = stages[call.stage]
    states = [stage.start(call)]
    for _ in range(call.sampling.num_inference_steps):
        states += stage.step(states[-1:])
    return states


def lagged(sigma, lag):
    return torch.tensor(lag * sigma / (lag * sigma + 1 - sigma))


def plain_loop(x, guidance, *, sampler="euler", lag=1.0):
    """Sample one stream. The level at which a step of the video starts decides whether it is guided."""
    point, momenta = Point(x, None), [None]
    for start, end in pairwise(SIGMAS):
        kinds = PHASES if guidance.interval[0] <= start <= guidance.interval[1] else ["conditional"]

        def guided(x, sigma, kinds=kinds, momentum=momenta[-1]):
            result = combine(guidance, {kind: estimate(kind, x, sigma) for kind in kinds}, momentum=momentum)
            momenta.append(result.momentum)
            return (x - result.denoised) / sigma

        step = SAMPLERS[sampler](point.x, sigma=lagged(start, lag), next_sigma=lagged(end, lag), memory=point.memory, draw_noise=None)
        point = advance(step, velocity=guided)
    return point.x


@pytest.mark.parametrize("sampler", sorted(SAMPLERS.keys() - STOCHASTIC))
@pytest.mark.parametrize("model", LAGS)
def test_video_and_audio_follow_a_plain_loop_each_with_its_own_guidance(model, sampler, stages):
    first, *_, last = states_of(Denoise(PROMPT, VIDEO, replace(GUIDED, sampler=sampler)), stages[model])
    assert_close(last.video_stream.x, plain_loop(first.video_stream.x, OF_VIDEO, sampler=sampler), **ROUNDING)
    assert_close(last.audio_stream.x, plain_loop(first.audio_stream.x, OF_AUDIO, sampler=sampler, lag=LAGS[model]), **ROUNDING)


@pytest.mark.parametrize("model", LAGS)
def test_audio_without_video_has_the_requests_main_guidance(model, stages):
    first, *_, last = states_of(DenoiseAudio(PROMPT, VIDEO, replace(PLAIN, guidance=OF_VIDEO)), stages[model])
    assert_close(last.audio_stream.x, plain_loop(first.audio_stream.x, OF_VIDEO, lag=LAGS[model]), **ROUNDING)


@pytest.mark.parametrize("model", LAGS)
def test_ancestral_noise_is_independent_between_steps_streams_and_seeds(model, stages):
    drawn = []
    for seed in (1, 2):
        states = states_of(Denoise(PROMPT, VIDEO, replace(PLAIN, seed=seed, sampler="euler_ancestral")), stages[model])
        for stream, lag in (("video_stream", 1.0), ("audio_stream", LAGS[model])):
            path = [(getattr(state, stream).x, lagged(state.sigma, lag)) for state in states[:-1]]
            drawn.append(path[0][0])
            for (x, sigma), (after, next_sigma) in pairwise(path):
                data = estimate("conditional", x, sigma)
                kept = (next_sigma.logit() - sigma.logit()).exp()  # of the old noise, in DDPM's posterior
                fresh = implied_noise(after, next_sigma, data) - kept * implied_noise(x, sigma, data)
                drawn.append(fresh / (1 - kept**2).sqrt())
    correlations = torch.corrcoef(torch.stack([each.flatten()[:400] for each in drawn]))
    assert all(map(is_standard_normal, drawn))
    assert correlations.triu(1).abs().max() < 0.25  # five standard errors


def test_a_pinned_frame_does_not_change_the_guidance_of_the_others(stages):
    pin = Pin(Latents(5 * noise(1, 8, 1, 6, 6, seed=0)), frame=0, strength=1.0)
    first, *_, last = states_of(Denoise(PROMPT, VIDEO, GUIDED, (pin,)), stages["aiprod"])
    assert torch.equal(last.video_stream.x[:, :, :1], pin.latents.video)
    assert_close(last.video_stream.x[:, :, 1:], plain_loop(first.video_stream.x[:, :, 1:], OF_VIDEO), **ROUNDING)


def test_a_refiner_starts_from_its_draft_and_a_part_of_a_weak_pin_at_their_levels(stages, asked):
    draft, given = (10 * noise(1, 8, 9, 6, 6, seed=seed) for seed in (0, 1))
    pin = Pin(Latents(given), frame=5, strength=0.75, part=(4, 6))
    states_of(Refine(PROMPT, Latents(draft.clone()), VIDEO, replace(PLAIN, sigmas=(0.4, 0.0)), (pin,)), stages["aiprod"])
    x, levels = asked[0].video_input
    draft[:, :, 2:4] = given[:, :, 4:6]
    assert levels[0, 0, :, 0, 0].tolist() == pytest.approx([0.4] * 2 + [0.1] * 2 + [0.4] * 5)
    assert is_standard_normal(implied_noise(x, levels, draft))


def test_a_refiner_does_not_repeat_the_noise_of_its_draft(stages):
    calls = (Denoise(PROMPT, VIDEO, PLAIN), Refine(PROMPT, Latents(torch.zeros(1, 8, 9, 6, 6)), VIDEO, PLAIN))
    first, second = (stages["aiprod"][call.stage].start(call).video_stream.x for call in calls)
    assert is_standard_normal((first - second) / 2**0.5)


def test_a_part_of_given_audio_stays_at_its_place(stages):
    given = noise(1, 8, 10, 1, seed=0)
    call = Denoise(PROMPT, VIDEO, GUIDED, audio_pins=(AudioPin(AudioLatents(given), at=3, part=(5, 9)),))
    assert torch.equal(states_of(call, stages["aiprod"])[-1].audio_stream.x[:, :, 3:7], given[:, :, 5:9])


def test_a_weak_keyframe_stands_at_its_time_with_its_share_of_each_steps_noise(stages, asked):
    guide = Guide(Latents(torch.full((1, 8, 1, 6, 6), 10.0)), replace(VIDEO, num_frames=1), frame=8, strength=0.75)
    states_of(Denoise(PROMPT, VIDEO, PLAIN, guides=(guide,)), stages["aiprod"])
    for row, sigma in zip(asked, SIGMAS[:-1], strict=True):
        assert row.guides.positions[..., 0].unique().tolist() == [0.5]
        assert row.guides.levels.unique().tolist() == pytest.approx([0.25 * sigma])
        assert is_standard_normal(implied_noise(row.guides.values, row.guides.levels[..., None], 10.0))
