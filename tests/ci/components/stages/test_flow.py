"""The denoiser and the refiner: progress, guidance, pins, guides, and steps of several states at once."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partialmethod
from pathlib import Path

import jaxtyping
import pytest
import torch

from aiprod.training.engine.adapters import Adapters
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.denoiser import PREVIEW_FRAMES, Denoiser, Refiner
from aiprod_components.architectures.aiprod.network import Row
from aiprod_components.architectures.aiprod.state import FlowState
from aiprod_components.calls import EVALUATIONS_PER_STEP, Denoise, Guidance, Guide, LoraUse, Pin, Projection, Refine, Sampling
from aiprod_components.errors import ConfigError, NumericalError
from aiprod_components.local import NoProgress
from aiprod_components.lora.files import save_lora
from aiprod_components.media.frames import to_bytes
from aiprod_components.stages.base import SteppedStage, run_steps
from aiprod_components.stages.guided_step import RowPrediction
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape
from tests.support.components.stages.calls import SHAPE, SIGMAS, VIDEO, some_call, some_prompt
from tests.support.components.stages.watching import Counter
from tests.support.parameters import slow_but
from tests.support.seeds import seeded as seeded


@pytest.fixture(scope="module")
def denoiser() -> Denoiser:
    return Denoiser(make_family("miniature"), device=torch.device("cpu"))


@pytest.fixture(scope="module")
def reference() -> Denoiser:
    return Denoiser(make_family("miniature", reference=True), device=torch.device("cpu"))


def test_the_same_seed_gives_the_same_latents_and_another_seed_others(denoiser: Denoiser):
    first, again, other = (denoiser.run(some_call(seed=seed, scale=1.0), NoProgress()).video for seed in (1, 1, 2))
    torch.testing.assert_close(first, again, rtol=0, atol=0)
    assert not torch.allclose(first, other, atol=0.1)


def test_another_prompt_moves_the_latents_far_beyond_what_the_tests_of_batches_tolerate(denoiser: Denoiser):
    first, other = (denoiser.run(some_call(length=length), NoProgress()).video for length in (5, 6))
    assert not torch.allclose(first, other, atol=0.1)


def test_guidance_moves_the_prediction_away_from_the_negative_prompt(denoiser: Denoiser):
    one, three, five = (
        denoiser.run(replace(some_call(scale=scale), sampling=Sampling((1.0, 0.0), Guidance(scale), 1)), NoProgress()).video
        for scale in (1.0, 3.0, 5.0)
    )
    # In a single step the guided result is linear in the scale.
    torch.testing.assert_close(five - one, 2 * (three - one), rtol=1e-3, atol=1e-3)


@pytest.mark.parametrize("sampler", EVALUATIONS_PER_STEP)
def test_a_plan_counts_the_network_s_calls_and_progress_the_steps(sampler: str, denoiser: Denoiser, monkeypatch: pytest.MonkeyPatch):
    rows: list[int] = []
    predict = denoiser._network.predict
    monkeypatch.setattr(denoiser._network, "predict", lambda asked, **shape: rows.append(len(asked)) or predict(asked, **shape))
    guidance = Guidance(3.0, stg_scale=1.0, stg_blocks=(1,), interval=(0.3, 0.9))
    call = replace(some_call(), sampling=Sampling(SIGMAS, guidance, 1, sampler))
    progress = Counter()
    assert denoiser.run(call, progress).video.isfinite().all()
    assert sum(rows) == call.sampling.network_calls
    assert progress.seen == [(1, 3), (2, 3), (3, 3)]


def test_requests_of_one_shape_share_their_steps_whatever_their_samplers_guidance_and_prompts(denoiser: Denoiser):
    samplings = [
        Sampling(SIGMAS, Guidance(), 1),
        Sampling(SIGMAS, Guidance(3.0, stg_scale=1.0, stg_blocks=(2,)), 2, "heun"),
        Sampling(SIGMAS, Guidance(4.0, rescale=0.7, projection=Projection(0.0, 1.0, -0.5)), 3, "dpmpp_2m"),
        Sampling(SIGMAS, Guidance(2.0, interval=(0.5, 0.9)), 4, "euler_ancestral"),
    ]
    calls = [replace(some_call(length=5 + number), sampling=sampling) for number, sampling in enumerate(samplings)]
    alone = [denoiser.run(call, NoProgress()).video for call in calls]
    states = [denoiser.start(call) for call in calls]
    for _ in range(3):
        states = denoiser.step(states)
    for state, expected in zip(states, alone, strict=True):
        torch.testing.assert_close(denoiser.finish(state).video, expected, rtol=1e-3, atol=1e-3)


def test_skipping_self_attention_is_another_prediction_and_scale_zero_is_none(denoiser: Denoiser):
    plain, none, skipped = (
        denoiser.run(replace(some_call(), sampling=Sampling(SIGMAS, guidance, 1)), NoProgress()).video
        for guidance in (Guidance(), Guidance(stg_blocks=(1,)), Guidance(stg_scale=1.0, stg_blocks=(1,)))
    )
    assert torch.equal(plain, none)
    assert not torch.allclose(plain, skipped, atol=0.05)


def test_a_guide_moves_the_prediction_and_the_order_of_guides_does_not_matter(denoiser: Denoiser):
    def guide(seed: int, frame: int, strength: float = 1.0) -> Guide:
        latents = torch.randn(1, 64, 1, 2, 3, generator=torch.Generator().manual_seed(seed))
        return Guide(Latents(latents), replace(VIDEO, num_frames=1), frame, strength)

    def run(*guides: Guide) -> torch.Tensor:
        return denoiser.run(replace(some_call(scale=1.0), guides=guides), NoProgress()).video

    guided = run(guide(1, 4))
    assert not torch.allclose(guided, run(), atol=0.05)
    assert not torch.allclose(guided, run(guide(1, 7)), atol=0.01)
    assert not torch.allclose(guided, run(guide(1, 4, 0.05)), atol=0.05)
    torch.testing.assert_close(run(guide(1, 4), guide(2, 8)), run(guide(2, 8), guide(1, 4)), rtol=1e-3, atol=1e-3)


@pytest.mark.parametrize(("sampler", "second"), [("heun", 0.4), ("res_2s", None)])
def test_a_faint_guide_is_as_noisy_as_the_latents_at_every_question(
    sampler: str, second: float | None, denoiser: Denoiser, monkeypatch: pytest.MonkeyPatch
):
    asked: list[tuple[float, float]] = []
    predict = denoiser._network.predict

    def watched(rows: Sequence[Row], *, video: VideoShape) -> list[RowPrediction]:
        asked.extend((row.video_input.sigma.max().item(), row.guides.levels.max().item()) for row in rows if row.video_input)
        return predict(rows, video=video)

    monkeypatch.setattr(denoiser._network, "predict", watched)
    guide = Guide(Latents(torch.randn(1, 64, 1, 2, 3)), replace(VIDEO, num_frames=1), 4, 0.75)
    denoiser.run(replace(some_call(scale=1.0), sampling=Sampling((0.8, 0.4, 0.0), Guidance(), 1, sampler), guides=(guide,)), NoProgress())
    assert len(asked) == 3
    assert [guide for _, guide in asked] == pytest.approx([0.25 * level for level, _ in asked])
    assert 0.4 <= asked[1][0] < 0.8 and second in (None, pytest.approx(asked[1][0]))


def test_states_that_cannot_share_a_step_are_refused(denoiser: Denoiser):
    states = [denoiser.start(call) for call in (some_call(), replace(some_call(), video=replace(VIDEO, width=32)))]
    with pytest.raises(ValueError, match="one video shape"):
        denoiser.step(states)


DISTILLED, CANNY = LoraUse("distilled", 1.0), LoraUse("canny", 0.7)


@pytest.mark.parametrize("loras", [[(DISTILLED,), (), (CANNY, replace(DISTILLED, scale=-0.5))], [(DISTILLED,), (DISTILLED, CANNY)]])
def test_requests_with_different_loras_share_a_step_and_get_what_each_gets_alone(loras: list[tuple[LoraUse, ...]], denoiser: Denoiser):
    states = [denoiser.start(replace(some_call(scale=1.0 + number), loras=own)) for number, own in enumerate(loras)]
    alone = [denoiser.finish(denoiser.step([state])[0]).video for state in states]
    together = [denoiser.finish(state).video for state in denoiser.step(states)]
    torch.testing.assert_close(together, alone, rtol=1e-4, atol=1e-4)  # float32, summed in another order
    assert torch.equal(denoiser.finish(denoiser.step(states[:1])[0]).video, alone[0])


def test_bfloat16_stays_near_float32_also_with_loras(denoiser: Denoiser):
    narrow = Denoiser(make_family("miniature", precision="bfloat16"), device=torch.device("cpu"))
    states = [denoiser.start(replace(some_call(scale=1.0), loras=own)) for own in ((DISTILLED,), (DISTILLED, CANNY))]
    for rounded, exact in zip(narrow.step(states), denoiser.step(states), strict=True):
        apart = (rounded.video_stream.velocity - exact.video_stream.velocity).norm() / exact.video_stream.velocity.norm()
        assert 0 < apart < 4 * torch.finfo(torch.bfloat16).eps


@pytest.mark.parametrize("has_bfloat16", [False, True])
def test_float8_stays_near_float32_and_keeps_a_small_lora(has_bfloat16, denoiser, monkeypatch):
    monkeypatch.setattr("aiprod_components.architectures.aiprod.prepare._multiplies_bfloat16", lambda device: has_bfloat16)
    narrow = Denoiser(make_family("miniature", precision="float8"), device=torch.device("cpu"))

    def velocity(stage, *loras):
        (state,) = stage.step([stage.start(replace(some_call(scale=1.0), loras=loras))])
        return state.video_stream.velocity

    plain = velocity(narrow)
    exact = velocity(denoiser)
    assert 0 < (plain - exact).norm() / exact.norm() < 0.05  # each weight is 2.6 % off
    weak = replace(DISTILLED, scale=0.2)
    change = velocity(denoiser, weak) - exact
    kept = ((velocity(narrow, weak) - plain) * change).sum() / change.square().sum()
    assert kept == pytest.approx(1, abs=0.1)
    assert torch.equal(velocity(narrow), plain)


@pytest.mark.parametrize(("guide_width", "group"), [(0, 6), (48, 6), (16, 2)])
def test_tokens_of_one_noise_level_are_modulated_together_as_in_the_reference(
    denoiser: Denoiser, reference: Denoiser, guide_width: int, group: int
):
    frame = torch.randn(1, 64, 1, 2, 3, generator=torch.Generator().manual_seed(0))
    guide = Guide(Latents(frame[..., : guide_width // 16]), replace(VIDEO, num_frames=1, width=guide_width), 8, 0.5)
    free = replace(some_call(scale=1.0), guides=(guide,) if guide_width else ())
    pinned = replace(free, pins=(Pin(Latents(frame), 0, 0.9),))
    assert (denoiser.start(pinned).tokens_per_level, reference.start(pinned).tokens_per_level) == (group, 1)
    made, expected = (stage.step([stage.start(free), stage.start(pinned)]) for stage in (denoiser, reference))
    for own, plain in zip(made, expected, strict=True):
        assert (own.video_stream.velocity - plain.video_stream.velocity).norm() < 1e-5 * plain.video_stream.velocity.norm()


def test_results_of_another_precision_are_not_reused_and_an_unknown_one_is_refused():
    assert make_family("miniature", precision="bfloat16").fingerprint != make_family("miniature").fingerprint
    with pytest.raises(ConfigError, match="it is float32, bfloat16 or float8"):
        make_family("aiprod", weights="random", precision="float8_products")


@pytest.mark.slow
def test_compiled_blocks_are_captured_whole_and_follow_each_request_s_loras(denoiser: Denoiser, monkeypatch: pytest.MonkeyPatch):
    # What is captured runs as it is: a C++ compiler takes minutes.
    monkeypatch.setattr(torch.nn.Module, "compile", partialmethod(torch.nn.Module.compile, backend="eager", fullgraph=True))
    monkeypatch.setattr(jaxtyping.config, "jaxtyping_disable", True)  # the tests' checks of shapes cannot be captured
    compiled = Denoiser(make_family("miniature", compile=True), device=torch.device("cpu"))
    states = [denoiser.start(replace(some_call(), loras=own)) for own in ((), (DISTILLED,))]
    for state in states:
        torch.testing.assert_close(compiled.step([state])[0].video_stream.x, denoiser.step([state])[0].video_stream.x, rtol=1e-4, atol=1e-4)
    with pytest.raises(ValueError, match="if compiled the same LoRAs"):
        compiled.step(states)


@pytest.mark.parametrize("sampler", EVALUATIONS_PER_STEP)
def test_a_request_goes_on_from_its_kept_state_as_if_nothing_had_happened(sampler: str, denoiser: Denoiser):
    call = replace(some_call(), sampling=Sampling(SIGMAS, Guidance(3.0), 1, sampler))
    (_, (_, second), (_, last)) = states_of(denoiser, call)
    resumed = denoiser.resume(denoiser.start(call), denoiser.save_checkpoint(second))
    assert torch.equal(denoiser.finish(denoiser.step([resumed])[0]).video, denoiser.finish(last).video)


def test_numbers_that_overflowed_are_an_error_and_no_video(denoiser: Denoiser):
    state = denoiser.start(some_call())
    with pytest.raises(NumericalError, match="lower guidance_scale"):
        denoiser.finish(replace(state, video_stream=replace(state.video_stream, x=state.video_stream.x / 0)))


def test_a_call_s_loras_are_in_the_weights_while_it_runs_and_gone_after(tmp_path: Path):
    family = make_family("miniature", loras=str(tmp_path))
    network = family.load("denoiser")
    adapters = Adapters(network, rank=4, modules="attention_blocks")
    with torch.no_grad():
        for name, parameter in adapters.named_parameters():
            if name.endswith(".up"):
                parameter.normal_(std=0.2)
    metadata = {"family": "miniature", "component": "denoiser"}
    save_lora(adapters.as_lora("loud"), tmp_path / "loud.safetensors", metadata=metadata)
    denoiser = Denoiser(family, device=torch.device("cpu"))
    call = replace(some_call(), sampling=Sampling((1.0, 0.0), Guidance(), 1))
    plain = denoiser.run(call, NoProgress()).video
    loud, quiet = (denoiser.run(replace(call, loras=(LoraUse("loud", scale),)), NoProgress()).video for scale in (1.0, 0.0))
    assert not torch.allclose(loud, plain, atol=0.1)
    assert torch.equal(quiet, plain)
    assert torch.equal(denoiser.run(call, NoProgress()).video, plain)


def test_a_frame_pinned_at_full_strength_comes_out_as_it_went_in(denoiser: Denoiser):
    pinned = torch.randn(1, 64, 1, 2, 3)
    latents = denoiser.run(some_call(pins=(Pin(Latents(pinned), 0, 1.0),)), NoProgress()).video
    torch.testing.assert_close(latents[:, :, :1], pinned, rtol=0, atol=0)
    assert not torch.allclose(latents[:, :, 1:2], pinned, atol=0.1)


def test_refinement_starts_from_the_latents_it_is_given():
    refiner = Refiner(make_family("miniature"), device=torch.device("cpu"))
    latents = torch.randn(SHAPE)
    call = Refine(some_prompt(5), Latents(latents), VIDEO, Sampling((0.02, 0.0), Guidance(), 1))
    state = refiner.start(call)
    assert (state.video_stream.x - 0.98 * latents).std() == pytest.approx(0.02, rel=0.1)
    assert refiner.run(call, NoProgress()).video.shape == SHAPE


def states_of(denoiser: Denoiser, call: Denoise) -> list[tuple[FlowState, FlowState]]:
    """The states before and after each step."""
    steps: list[tuple[FlowState, FlowState]] = []
    run_steps(denoiser, call, NoProgress(), watch=lambda before, after: steps.append((before, after)))
    return steps


def shown(denoiser: Denoiser, latents: torch.Tensor) -> torch.Tensor:
    assert denoiser._preview is not None
    return to_bytes(denoiser._preview(latents))[0]


def test_who_watches_sees_each_step_before_progress_tells_of_it(denoiser: Denoiser):
    events: list[str] = []

    class Telling:
        def advance(self, done: int, total: int) -> None:
            events.append(f"told {done} of {total}")

    assert isinstance(denoiser, SteppedStage)
    run_steps(denoiser, some_call(scale=1.0), Telling(), watch=lambda before, after: events.append(f"{before.done} to {after.done}"))
    assert events == ["0 to 1", "told 1 of 3", "1 to 2", "told 2 of 3", "2 to 3", "told 3 of 3"]


def test_a_preview_is_of_the_clean_latents_that_a_step_leads_to(denoiser: Denoiser):
    pinned = torch.randn(1, 64, 1, 2, 3)
    steps = states_of(denoiser, some_call(pins=(Pin(Latents(pinned), 0, 0.75),)))
    for before, after in steps:
        old, new = before.video_stream, after.video_stream
        level, next_level = old.levels(before.done), new.levels(after.done)
        velocity = (new.x - old.x) / (next_level - level)
        frames = denoiser.preview(before, after)
        assert frames is not None and frames.shape == (3, 16, 24, 3)
        assert (frames.int() - shown(denoiser, new.x - next_level * velocity).int()).abs().max() <= 1
    last = denoiser.preview(*steps[-1])
    assert last is not None and torch.equal(last, shown(denoiser, denoiser.finish(steps[-1][1]).video))


@pytest.mark.parametrize("sampler", slow_but(EVALUATIONS_PER_STEP, "euler", "euler_ancestral"))
def test_no_sampler_s_own_noise_is_in_a_preview(sampler: str, denoiser: Denoiser):
    sigmas = (*tuple(1 - step / 10 for step in range(10)), 0.0)
    steps = states_of(denoiser, replace(some_call(), sampling=Sampling(sigmas, Guidance(), 1, sampler)))
    first, *_, last = (denoiser.preview(*step) for step in steps)
    middle = denoiser.preview(*steps[7])
    assert first is not None and middle is not None and last is not None
    # Coming nearer: two steps before the end hardly anything is missing, where the latents are still a fifth noise.
    away = (middle.float() - last.float()).square().mean()
    assert away < (first.float() - last.float()).square().mean() / 2
    assert away < (shown(denoiser, steps[7][1].video_stream.x).float() - last.float()).square().mean() / 2


def test_a_pinned_frame_is_in_every_preview(denoiser: Denoiser):
    pinned = torch.randn(1, 64, 1, 2, 3, generator=torch.Generator().manual_seed(1))
    for step in states_of(denoiser, some_call(pins=(Pin(Latents(pinned), 0, 1.0),))):
        frames = denoiser.preview(*step)
        assert frames is not None and (frames[:1].int() - shown(denoiser, pinned).int()).abs().max() <= 1  # of 255, by rounding


def test_a_preview_of_a_long_clip_shows_nine_frames_of_it_from_the_first_to_the_last(denoiser: Denoiser):
    video = VideoShape(num_frames=97, height=32, width=32, frame_rate=16.0)
    call = replace(some_call(scale=1.0), video=video, sampling=Sampling((1.0, 0.0), Guidance(), 1))
    ((before, after),) = states_of(denoiser, call)
    frames = denoiser.preview(before, after)
    assert after.video_stream.x.shape[2] == 25 and PREVIEW_FRAMES == 9
    assert frames is not None and torch.equal(frames, shown(denoiser, after.video_stream.x[:, :, ::3]))


def test_a_family_without_a_preview_shows_none():
    whole = make_family("miniature")
    family = replace(whole, components={name: part for name, part in whole.components.items() if name != "preview"})
    denoiser = Denoiser(family, device=torch.device("cpu"))
    assert [denoiser.preview(*step) for step in states_of(denoiser, some_call(scale=1.0))] == [None] * 3
    assert not make_family("aiprod", weights="random").has("preview")
