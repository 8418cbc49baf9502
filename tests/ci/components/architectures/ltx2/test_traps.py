"""Known pitfalls of LTX-2. Each test fails when the code falls into one of them."""

import io
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from typing import Any, cast

import av
import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.audio import LTX2AudioDecoder
from aiprod_components.architectures.ltx2.denoiser import LTX2FlowStage
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.architectures.ltx2.text_encoder import LTX2PromptEncoder
from aiprod_components.calls import DecodeAudio, Denoise, EncodePrompt, Refine
from aiprod_components.errors import CheckpointError
from aiprod_components.local import NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Ref, fill
from aiprod_components.tensors import Latents, PromptEmbeds, Waveform
from tests.support.components.architectures.ltx2.desk import Desk, Results
from tests.support.components.architectures.ltx2.fixtures import SHORT, FolderOf

CPU = torch.device("cpu")
SIZE = {"num_frames": 9, "height": 64, "width": 64, "seed": 5}


Desks = Callable[..., Desk]


def flow(here: Desk, name: str) -> LTX2FlowStage:
    return cast(LTX2FlowStage, here.stages[name])


def network_of(stage: LTX2FlowStage) -> Any:
    """The transformer of a stage that is alone."""
    return cast(JointNetwork, stage._network)._transformer


def run(here: Desk, **request: Any) -> Results:
    return here.run(here.ask(**{**SIZE, "prompt": "rain on a roof", **request}).plan(here.family))


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[dict[str, Any]]]:
    """`asked(desk, "denoiser")`: the questions that the transformers of these stages are asked from now on."""

    def listen(here: Desk, *stages: str) -> list[dict[str, Any]]:
        questions: list[dict[str, Any]] = []
        for name in stages:
            transformer = network_of(flow(here, name))

            def told(*args: Any, forward: Any = transformer.forward, **question: Any) -> Any:
                questions.append(question)
                return forward(*args, **question)

            monkeypatch.setattr(transformer, "forward", told)
        return questions

    return listen


@cache
def prompt_of(stage: LTX2PromptEncoder, negative: str | None) -> PromptEmbeds:
    return stage.run(EncodePrompt("rain on a roof", negative), NoProgress())


def test_the_states_of_all_layers_never_leave_the_text_stage(desk: Desks) -> None:
    family = desk("2.3").family
    prompt = prompt_of(LTX2PromptEncoder(family, device=CPU), "blur")
    config = family.config("connectors")
    assert prompt.embeds.shape == (1, SHORT, config["video_hidden_dim"]) and prompt.audio_embeds is not None
    assert prompt.audio_embeds.shape == (1, SHORT, config["audio_hidden_dim"])


def test_a_prompt_beside_another_has_other_last_bits_than_alone_so_stage_2_reads_it_alone(desk: Desks) -> None:
    family = desk("2.3").family
    plan = parse_request({**SIZE, "height": 128, "width": 128, "prompt": "rain"}, family=family).plan(family)
    calls = {step.name: step.call for step in plan.steps}
    assert cast(EncodePrompt, calls["prompt"]).negative_prompt and cast(EncodePrompt, calls["prompt_alone"]).negative_prompt is None
    assert cast(Refine, calls["refined"]).prompt_embeds == Ref("prompt_alone")
    assert cast(Denoise, calls["draft"]).prompt_embeds == Ref("prompt")


def test_stage_2_draws_on_where_stage_1_stopped(desk: Desks) -> None:
    """Seeded anew, it would put the same numbers over the draft as it came from."""
    here = desk("2.3", variant="distilled")
    results = run(here, pipeline="distilled", height=128)
    doubled: Latents = results["doubled"]
    call = refinement(here, results)
    assert doubled.noise_state is not None
    handed_on = flow(here, "refiner").start(call)
    anew = flow(here, "refiner").start(replace(call, latents=replace(doubled, noise_state=None)))
    assert not torch.equal(handed_on.video_stream.x, anew.video_stream.x) and not torch.equal(handed_on.audio_stream.x, anew.audio_stream.x)


def refinement(here: Desk, results: dict[str, Any]) -> Refine:
    request = {**SIZE, "prompt": "rain on a roof", "pipeline": "distilled", "height": 128}
    plan = parse_request(request, family=here.family).plan(here.family)
    return cast(Refine, fill(next(step.call for step in plan.steps if step.name == "refined"), results))


def test_eight_distilled_steps_ask_the_network_eight_times(desk: Desks, asked: Any) -> None:
    here = desk("2.3", variant="distilled")
    questions = asked(here, "denoiser", "refiner")
    run(here, pipeline="distilled", height=128)["refined"]
    assert len(questions) == 8 + 3
    assert {question["hidden_states"].shape[0] for question in questions} == {1}
    assert not any(question["isolate_modalities"] or question["spatio_temporal_guidance_blocks"] for question in questions)


def test_a_guided_step_asks_three_times_for_four_passes(desk: Desks, asked: Any) -> None:
    here = desk("2.3")
    questions = asked(here, "denoiser")
    run(here, pipeline="ti2vid_one_stage", num_inference_steps=2)["draft"]
    assert [question["hidden_states"].shape[0] for question in questions] == [2, 1, 1] * 2
    assert [question["isolate_modalities"] for question in questions] == [False, False, True] * 2
    assert [bool(question["spatio_temporal_guidance_blocks"]) for question in questions] == [False, True, False] * 2


def test_an_audio_scale_of_zero_is_zero_and_not_that_of_the_images(desk: Desks) -> None:
    here, request = desk("2.3"), {"pipeline": "ti2vid_one_stage", "num_inference_steps": 1}
    audio = {"scale": 7, "modality_scale": 3, "rescale": 0.7}
    without = run(here, **request, audio_guidance={**audio, "skip_scale": 0.0})["draft"]
    weakly = run(here, **request, audio_guidance={**audio, "skip_scale": 1e-9})["draft"]
    as_images = run(here, **request, audio_guidance={**audio, "skip_scale": 1.0})["draft"]
    assert torch.allclose(without.audio, weakly.audio, atol=1e-5)
    assert not torch.allclose(without.audio, as_images.audio, atol=1e-3)


def test_noise_levels_that_are_given_are_not_shifted_again(desk: Desks, asked: Any) -> None:
    here = desk("2.3", variant="distilled")
    questions = asked(here, "denoiser")
    run(here, pipeline="distilled", height=128)["draft"]
    assert [float(question["sigma"][0]) for question in questions] == pytest.approx(
        [1000.0, 993.75, 987.5, 981.25, 975.0, 909.375, 725.0, 421.875], rel=1e-6
    )


def test_the_vocoder_computes_in_float32_whatever_the_rest_does(desk: Desks) -> None:
    decoder = LTX2AudioDecoder(desk("2.3", precision="bfloat16").family, device=CPU)
    assert decoder._vae.dtype == torch.bfloat16 and decoder._vocoder.dtype == torch.float32


def test_audio_is_as_long_as_the_images_in_the_file(desk: Desks) -> None:
    """What is decoded is 30 ms short."""
    here = desk("2.3", variant="distilled")
    results = run(here, pipeline="ti2vid_one_stage", sigmas=(1.0, 0.5, 0.0), num_frames=25, frame_rate=24)
    audio, video = results["sound"], results["video"]
    assert audio.samples.shape[2] < round(25 / 24 * audio.sample_rate)
    assert audio_seconds(video.data) == pytest.approx(25 / 24, abs=1e-3)


def audio_seconds(data: bytes) -> float:
    with av.open(io.BytesIO(data)) as container:
        (track,) = container.streams.audio
        assert track.codec_context.name == "aac" and track.duration is not None and track.time_base is not None
        return float(track.duration * track.time_base)


def test_the_refiner_has_its_lora_in_its_weights_and_the_denoiser_only_beside_them(desk: Desks) -> None:
    here = desk("2.3")
    refiner, denoiser = network_of(flow(here, "refiner")), network_of(flow(here, "denoiser"))
    plain = here.family.load("transformer").state_dict()
    fused = refiner.state_dict()
    assert fused.keys() == plain.keys() and any(not torch.equal(fused[key], plain[key]) for key in plain)
    run(here, pipeline="distilled", height=128)["draft"]
    assert all(torch.equal(tensor, plain[name]) for name, tensor in denoiser.state_dict().items())


@pytest.mark.parametrize("package", ["diffusers", "transformers", "accelerate"])
def test_without_its_packages_the_family_says_how_to_get_them(package: str, folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod_components.architectures.hf.family.is_installed", lambda name: name != package)
    with pytest.raises(CheckpointError, match=rf"ltx2 needs {package}.*pip install 'aiprod\[diffusers\]'"):
        make_family("ltx2", weights=str(folder_of("2.3")))


def test_requests_of_one_shape_ride_in_one_batch(desk: Desks, asked: Any) -> None:
    here = desk("2.3")
    denoiser, encode = flow(here, "denoiser"), cast(LTX2PromptEncoder, here.stages["text_encoder"])
    plan = parse_request({**SIZE, "prompt": "rain on a roof", "pipeline": "ti2vid_one_stage", "num_inference_steps": 2}, family=here.family)
    call = cast(Denoise, plan.plan(here.family).steps[1].call)
    calls = [replace(call, prompt_embeds=prompt_of(encode, ""), sampling=replace(call.sampling, seed=seed)) for seed in (1, 2, 3)]
    alone = [cast(Latents, denoiser.run(each, NoProgress())) for each in calls]
    questions = asked(here, "denoiser")
    states = [denoiser.start(each) for each in calls]
    while states[0].done < states[0].total:
        states = denoiser.step(states)
    together = [cast(Latents, denoiser.finish(state)) for state in states]
    assert [question["hidden_states"].shape[0] for question in questions] == [6, 3, 3] * 2
    for one, other in zip(alone, together, strict=True):
        assert torch.allclose(one.video, other.video, atol=1e-4) and torch.allclose(
            cast(torch.Tensor, one.audio), cast(torch.Tensor, other.audio), atol=1e-4
        )


def test_clips_that_follow_each_other_are_heard_once_where_they_overlap(desk: Desks) -> None:
    here = desk("2.3", variant="distilled")
    draft: Latents = run(here, pipeline="ti2vid_one_stage", sigmas=(1.0, 0.5, 0.0), num_frames=17)["draft"]
    decoder = cast(LTX2AudioDecoder, here.stages["audio_decoder"])
    video = parse_request({**SIZE, "prompt": "rain", "num_frames": 25}, family=here.family).video
    whole = cast(Waveform, decoder.run(DecodeAudio((draft, draft), video, heard=(0, 9)), NoProgress()))
    assert draft.audio is not None
    at_once = replace(draft, audio=torch.cat([draft.audio, draft.audio[:, :, 9:]], dim=2))
    again = cast(Waveform, decoder.run(DecodeAudio((at_once,), video), NoProgress()))
    assert torch.equal(whole.samples, again.samples)
