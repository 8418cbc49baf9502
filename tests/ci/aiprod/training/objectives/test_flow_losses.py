"""What the objectives of rectified flow show their networks, and how much each error counts."""

from dataclasses import replace

import pytest
import torch
from torch.testing import assert_close

from aiprod.training.engine.precision import autocast
from aiprod.training.objectives.own_steps import trajectory_loss
from tests.support.aiprod.training import known_clips as known
from tests.support.aiprod.training import lab_oracles, oracles
from tests.support.aiprod.training.known_clips import CLIPS, HALVED, LATENTS, NOTHING_GIVEN, REFERENCES, as_tokens
from tests.support.aiprod.training.oracles import implied_noise, is_standard_normal

MANY = replace(CLIPS, copies=200)
SHARE = 0.1  # four standard errors of a share of so many clips
FRAME = 8  # tokens
GRID = 3 * FRAME
BY_FRAME = torch.tensor([1.0, 2.0, 3.0]).view(3, 1, 1)  # errors
BY_CLIP = torch.tensor([1.0, 3.0]).view(2, 1, 1, 1, 1)
CONTROL = {"name": "canny", "rank": 1, "modules": "leave"}


def asked_by(objective, step=0):
    """Return the arguments of the network's last call in a step."""
    objective.loss(step)
    return objective.model.asked[-1]


def noise_in(tokens, clean):
    return implied_noise(tokens.values, tokens.sigmas[..., None], clean)


def share_of(chosen):
    return chosen.float().mean().item()


def test_a_denoiser_sees_standard_noise_at_logit_normal_levels(tiny):
    sigmas = {"mean": 1.0, "std": 1.5, "highest": 0.2}
    tokens, _ = asked_by(oracles.flow(tiny, clips=MANY, sigmas=sigmas, stress={"composition": -2.0}))
    levels = tokens.sigmas[:, 0]
    assert is_standard_normal(noise_in(tokens, as_tokens(MANY.latents)))
    assert share_of(levels == 1) == pytest.approx(0.2, abs=SHARE)
    assert is_standard_normal((levels[levels < 1].logit() + 1) / 1.5)


def test_the_lora_trainer_shows_standard_noise_at_the_models_shift(tiny):
    asked = []
    oracles.tuning(tiny, asked=asked, batch=300, noise_spread=1.5, stress={"composition": 1.0}).loss(0)
    ((noisy, levels),) = asked
    assert is_standard_normal(implied_noise(noisy, levels, LATENTS[:1]))
    assert is_standard_normal((levels[:, 0, -1, 0, 0].logit() - known.MODEL.shift - 1) / 1.5)


def test_each_step_has_noise_of_its_own_and_the_same_when_it_is_repeated(tiny):
    asked = []
    flow, tuning = oracles.flow(tiny), oracles.tuning(tiny, asked=asked, given={"first_frame": 0})
    for step in (0, 1, 0):
        flow.loss(step)
        tuning.loss(step)
    of_flow = [noise_in(tokens, as_tokens(LATENTS)) for tokens, _ in flow.model.asked]
    of_tuning = [implied_noise(*each, LATENTS[:1]) for each in asked]
    for first, second, repeated in (of_flow, of_tuning):
        assert torch.equal(first, repeated)
        assert is_standard_normal((first - second) / 2**0.5)


def test_most_given_first_frames_are_clean(tiny):
    tokens, _ = asked_by(oracles.flow(tiny, clips=MANY, given=NOTHING_GIVEN | {"first": 1}))
    is_clean = tokens.sigmas == 0
    assert share_of(is_clean[:, 0]) == pytest.approx(0.8, abs=SHARE)
    assert torch.equal(tokens.values[is_clean], as_tokens(MANY.latents)[is_clean])


def test_a_refiner_sees_noised_drafts_but_given_frames_from_the_clip(tiny):
    drafts = {"blur": 0, "lowest": 0.2, "highest": 0.4}
    sigmas = {"mean": 0, "std": 1, "highest": 1}
    objective = oracles.flow(tiny, clips=MANY, drafts=drafts, sigmas=sigmas, given=NOTHING_GIVEN | {"first": 1})
    tokens, _ = asked_by(objective)
    start = objective.upsampler(HALVED).repeat(MANY.copies, 1, 1, 1, 1)
    start[:, :, :1] = MANY.first_frames()
    assert is_standard_normal(noise_in(tokens, as_tokens(start)))
    assert tokens.sigmas[:, -1].quantile(torch.tensor([0, 0.5, 1])).tolist() == pytest.approx([0.2, 0.3, 0.4], abs=0.02)


def test_a_refiner_learns_below_its_first_level_from_imperfect_drafts(tiny):
    objective = oracles.flow(tiny, clips=MANY, drafts={"blur": 0.1, "lowest": 0.4, "highest": 0.4})
    oracles.answer_with(objective.upsampler, "forward", lambda half: MANY.latents)
    tokens, _ = asked_by(objective)
    assert is_standard_normal(((tokens.sigmas[:, 0] / 0.4).logit() - 0.5) / 1.2)
    assert is_standard_normal((objective.upsampler.asked[0][0] - MANY.halved()) / 0.1)


@pytest.mark.parametrize("noisy", [0, 1])
def test_a_reference_lies_on_its_clip_and_has_the_noise_that_the_network_is_told(noisy, tiny):
    objective = oracles.flow(tiny, control=CONTROL | {"noisy": noisy})
    for step in range(4):
        tokens, _ = asked_by(objective, step)
        values, levels = tokens.values[:, GRID:], tokens.sigmas[:, GRID:, None]
        assert torch.equal(tokens.positions[:, GRID:], tokens.positions[:, :GRID])
        if noisy:
            assert is_standard_normal(implied_noise(values, levels, as_tokens(REFERENCES)))
        else:
            assert torch.equal(values, as_tokens(REFERENCES)) and not levels.any()


def test_a_control_in_its_own_steps_sees_its_reference_and_in_training_given_first_frames(tiny):
    objective = oracles.flow(tiny, control=CONTROL | {"own_steps": True}, given=NOTHING_GIVEN | {"first": 1})
    tokens, _ = asked_by(objective)
    assert torch.equal(tokens.values[:, GRID:], as_tokens(REFERENCES))
    assert torch.equal(tokens.values[:, :FRAME], as_tokens(LATENTS)[:, :FRAME])
    assert not tokens.sigmas[:, :FRAME].any() and tokens.sigmas[:, FRAME:GRID].all()
    objective.held_out()
    assert objective.model.asked[-1][0].sigmas[:, :GRID].all()


def test_a_keyframe_stands_at_the_time_of_its_frame(tiny):
    objective = oracles.flow(tiny, given=NOTHING_GIVEN | {"stills": 1})
    asked = (asked_by(objective, step)[0] for step in range(10))
    tokens = next(each for each in asked if not each.sigmas[:, GRID:].any())
    assert tokens.values.shape[1] > GRID
    assert_close(tokens.positions[:, GRID:, 0], tokens.values[:, GRID:, 0] / CLIPS.video.frame_rate)


@pytest.mark.parametrize(("stress", "weight"), [({}, 1), ({"motion": 1}, 3), ({"light": 2}, 5)])
def test_a_frame_that_changes_counts_as_the_stress_says(stress, weight, tiny):
    clean = torch.zeros_like(LATENTS)
    clean[:, :, 2] = 1  # twice the clip's mean change
    flow = oracles.flow(tiny, BY_FRAME, replace(CLIPS, clean=clean), stress=stress)
    tuning = oracles.tuning(tiny, BY_FRAME, clean=clean[:1], stress=stress, given={"first_frame": 0})
    wanted = pytest.approx((1 + 4 + 9 * weight) / (2 + weight), rel=1e-4)
    assert flow.loss(0)["loss"].item() == wanted
    assert tuning.loss(0).value.item() == wanted
    assert flow.held_out()["held_out_0.6"].item() == pytest.approx(14 / 3, rel=1e-4), "phases stay comparable"


@pytest.mark.parametrize("beginning", [0, 1])
def test_a_hard_clip_counts_by_its_error_outside_of_given_frames(beginning, tiny):
    error = BY_CLIP.clone().requires_grad_()
    objective = oracles.flow(tiny, error, stress={"hard_clips": 0.5}, given=NOTHING_GIVEN | {"beginning": beginning})
    loss = objective.loss(0)["loss"]
    loss.backward()
    assert loss.item() == pytest.approx((1 * 1 + 3 * 9) / 2, rel=1e-4)
    assert error.grad.flatten().tolist() == pytest.approx([1, 9], rel=1e-4), "the weight itself has no gradient"


def test_the_lora_trainer_weights_a_hard_clip_against_the_others_and_logs_the_plain_mean(tiny):
    loss = oracles.tuning(tiny, BY_CLIP, stress={"hard_clips": 0.5}).loss(0)
    assert loss.value.item() == pytest.approx((1 * 1 + 3 * 9) / (1 + 3), rel=1e-4)
    assert loss.metrics["loss"].item() == pytest.approx((1 + 9) / 2, rel=1e-4)


def test_the_lora_trainer_adds_the_error_of_audio_at_its_videos_noise_level(tiny):
    objective = oracles.tuning(tiny, 0.5, audio_error=2.0, given={"first_frame": 1})
    assert objective.loss(0).value.item() == pytest.approx(0.5**2 + 2**2, rel=1e-4)


def test_a_hard_clip_is_weighted_also_among_errors_below_one(tiny):
    loss = oracles.tuning(tiny, BY_CLIP / 10, stress={"hard_clips": 0.5}).loss(0)
    assert loss.value.item() == pytest.approx((1 * 0.01 + 3 * 0.09) / (1 + 3), rel=1e-3)


@pytest.mark.parametrize(
    ("mask", "first_frame", "wanted"),
    [((1, 0.5, 0), 0, (1 + 0.5 * 4) / 1.5), ((1, 0.5, 0), 1, 4), ((1, 1, 1), 1, (4 + 9) / 2), ((1, 0, 0), 1, 0)],
)
def test_a_mask_weights_the_mean_over_frames_that_are_not_given(mask, first_frame, wanted, tiny):
    weights = torch.tensor(mask).view(3, 1, 1) * torch.ones_like(LATENTS[:1, :1])
    objective = oracles.tuning(tiny, BY_FRAME, mask=weights, given={"first_frame": first_frame})
    assert objective.loss(0).value.item() == pytest.approx(wanted, rel=1e-4)


@pytest.mark.parametrize(("log_odds", "wanted"), [(0.0, 4 / 5), (4.0, 1 / 2)])
def test_things_count_more_for_the_camera_except_at_high_noise(log_odds, wanted, tiny):
    on_the_ball = torch.tensor([0.0, 1.0, 1.0, 0.0])
    assert lab_oracles.camera(tiny, on_the_ball, log_odds=log_odds).loss(0)["loss"].item() == pytest.approx(wanted, rel=1e-4)


def test_an_own_step_at_little_noise_counts_no_more_than_one_at_the_sharpest_level():
    clean = torch.zeros(1, 1, 1, 1, 1)
    loss, _ = trajectory_loss(lambda x, level: x / level + 1, clean, clean + 1, clean + 1, (1.0, 0.15, 0.0))
    assert loss.item() == pytest.approx((1 + (0.15 / 0.3) ** 2) / 2)


def test_a_student_learns_each_of_its_steps_from_noise_and_given_first_frames(tiny):
    objective = oracles.distillation(tiny)
    tokens, _ = asked_by(objective)
    is_given = tokens.sigmas == 0
    assert tokens.sigmas[:, FRAME:].unique().tolist() == pytest.approx([0.6, 1.0])
    assert is_standard_normal(tokens.values[tokens.sigmas == 1])
    assert 0 < share_of(is_given[:, 0]) < 1
    assert_close(tokens.values[is_given].half(), as_tokens(objective.source.batch.latents)[is_given].half())


def test_a_teacher_is_not_changed_by_what_its_student_has_learnt(tiny, tmp_path):
    fresh, trained = (known.distillation(tiny, kept=tmp_path / name, pace=1) for name in ("fresh", "trained"))
    for factor in trained.lora.parameters():
        torch.nn.init.normal_(factor)
    assert torch.equal(trained.lesson(0).trajectories.latents, fresh.lesson(0).trajectories.latents)
    assert trained.lesson(0).trajectories.free.all(), "the recipe pins no frame"


def test_audio_lags_behind_its_video_which_is_sometimes_clean_or_unseen(tiny):
    objective = oracles.sound_stream(tiny, clips=replace(CLIPS, copies=100))
    _, video, audio, _, joined = asked_by(objective)
    levels, odds = video.sigmas[:, 0], audio.sigmas[:, 0].logit().exp()
    assert_close(odds[levels > 0], 4 * levels[levels > 0].logit().exp(), rtol=1e-3, atol=0)
    assert is_standard_normal(((odds / 4).log() - 0.5) / 1.3)
    assert (share_of(levels == 0), share_of(joined == 0)) == pytest.approx((0.35, 0.15), abs=SHARE)
    assert is_standard_normal(noise_in(audio, oracles.heard_by(objective)))
    assert is_standard_normal(noise_in(video, as_tokens(objective.source.batch.latents)))
    assert_close(audio.positions[0, :, 0], (torch.arange(14) + 0.5) / 25)


def test_video_learns_to_listen_to_clean_audio(tiny):
    objective = oracles.listening(tiny)
    _, _, audio, _ = asked_by(objective)
    assert not audio.sigmas.any()
    assert_close(audio.values, oracles.heard_by(objective))


@pytest.mark.parametrize(("listening", "parts"), [(False, {"sound", "look"}), (True, {"listen"})])
def test_each_round_of_audio_trains_only_its_own_layers(listening, parts, tiny):
    objective = known.sound_stream(tiny, listening=listening)
    objective.loss(0)["loss"].backward()
    assert {name.split(".")[0] for name, weight in objective.model.named_parameters() if weight.grad is not None} == parts


def test_training_in_bf16_sees_the_positions_that_are_served(tiny):
    rotary = known.flow(tiny).model.rotary
    positions = torch.tensor([[[3.9375, 504.0, 752.0]]])  # the last token of a video of the specified size
    with autocast("cpu", torch.bfloat16):
        trained = rotary(positions)
    assert_close(trained, rotary(positions), check_dtype=False)
