"""Extreme requests: one frame, the shortest audio, an image of one row, stochastic samplers with pins, unlike states in one step."""

import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import numpy as np
import pytest
import torch
from diffusers.pipelines.ltx2.utils import apply_image_conditioning_crf
from PIL import Image

from aiprod_components.architectures.ltx2.denoiser import LTX2FlowStage
from aiprod_components.architectures.ltx2.state import JointState, PinnedTokens, Stream
from aiprod_components.architectures.ltx2.vae_encoder import LTX2VAEEncoder
from aiprod_components.calls import Denoise, EncodeAudio, EncodeImage, Guidance, Sampling
from aiprod_components.local import NoProgress
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import fill
from aiprod_components.tensors import AudioLatents, Latents
from aiprod_components.values import InputAudio, InputImage, Video, VideoShape
from tests.support.components.architectures.ltx2.desk import Desk, calls_of
from tests.support.components.architectures.ltx2.media import film, picture
from tests.support.components.media.audio import audio_file, tone
from tests.support.video_reward import make_video_reward

SMALL: dict[str, Any] = {"prompt": "rain on a roof", "height": 64, "width": 64, "seed": 5, "num_inference_steps": 2}
Desks = Callable[..., Desk]


def test_the_best_of_two_drafts_goes_on_with_its_audio(desk: Desks) -> None:
    here, image = desk("2.3"), {"picture": InputImage(picture(64, 64))}
    request = here.ask(**SMALL, num_frames=9, pipeline="ti2vid_one_stage", best_of=2, image=image)
    made = here.run(request.plan(here.family))
    best, drafts = made["best"], (made["draft"], made["draft_b"])
    assert 0 < best.score <= 1 and [best.audio is draft.audio for draft in drafts].count(True) == 1


def test_a_folder_of_video_reward_chooses_between_drafts(desk: Desks, tmp_path: Path) -> None:
    make_video_reward(tmp_path)
    here = desk("2.3", reward=str(tmp_path))
    plan = here.ask(**SMALL, num_frames=9, pipeline="ti2vid_one_stage", best_of=2).plan(here.family)
    best = here.run(plan)["best"]
    assert calls_of(plan)["best"].stage == "reward" and 0 < best.score < 1 and best.audio is not None


@pytest.mark.parametrize("strength", [1.0, 0.5])
def test_fresh_noise_is_as_strong_as_a_token_is_free(strength: float) -> None:
    """Half of the tokens are held to what they are, and the network sees through all the noise."""
    draws = torch.Generator().manual_seed(1)
    clean, noise = torch.randn(1, 4096, 8, generator=draws), torch.randn(1, 4096, 8, generator=draws)
    free = torch.ones(1, 4096, 1)
    free[:, 2048:] = 1 - strength
    sampling = Sampling((1.0, 0.6, 0.3, 0.0), Guidance(), 0, "euler_ancestral")
    stream = Stream((1 - free) * clean + free * noise)
    for done, (sigma, following) in enumerate(((1.0, 0.6), (0.6, 0.3), (0.3, 0.0))):
        walk = stream.start_step(sampling, done, pinned=PinnedTokens(1 - free, clean), generator=draws)
        assert next(walk).sigma.item() == pytest.approx(sigma)
        with pytest.raises(StopIteration) as end:
            walk.send((stream.x - clean) / sigma)
        stream = Stream(end.value.value.x)
        left = stream.x - (1 - free * following) * clean
        for half in (slice(0, 2048), slice(2048, None)):
            assert left[:, half].std().item() == pytest.approx(float(free[0, half][0]) * following, rel=0.03, abs=1e-5)


def test_an_image_is_held_by_a_sampler_that_draws_noise(desk: Desks) -> None:
    here = desk("2.3")
    image = {"picture": InputImage(picture(64, 64))}
    asked = {
        **SMALL,
        "pipeline": "ti2vid_one_stage",
        "num_frames": 9,
        "num_inference_steps": 3,
        "image": image,
        "sampler": "euler_ancestral",
    }
    stage, state = started(here, here.ask(**asked))
    tokens, held = 2 * 2, cast(PinnedTokens, state.pinned)
    while state.done < state.total:
        (state,) = stage.step([state])
        assert torch.allclose(state.video_stream.x[:, :tokens], held.clean[:, :tokens], atol=1e-6)
        assert state.done == state.total or state.video_stream.x[:, tokens:].std() > 0.1


def started(here: Desk, request: VideoRequest) -> tuple[LTX2FlowStage, JointState]:
    plan = request.plan(here.family)
    stage = cast(LTX2FlowStage, here.stages["denoiser"])
    return stage, stage.start(cast(Denoise, fill(calls_of(plan)["draft"], here.run(plan))))


def test_requests_of_one_batch_that_leave_out_other_blocks_come_out_as_alone(desk: Desks) -> None:
    here = desk("2.3")
    asked = {**SMALL, "pipeline": "ti2vid_one_stage", "num_frames": 1, "guidance_scale": 1, "modality_guidance_scale": 1}
    stage, one = started(here, here.ask(**asked, skip_guidance={"scale": 5, "blocks": [0]}, audio_guidance={}))
    skipping = replace(one.sampling.guidance, stg_blocks=(1,))
    other = replace(one, sampling=replace(one.sampling, guidance=skipping))
    together = stage.step([one, other])
    alone = [stage.step([state])[0] for state in (one, other)]
    for beside, apart in zip(together, alone, strict=True):
        # A batch of another size is summed in another order, and each processor has its own: some last places of the largest terms.
        last_place = torch.finfo(apart.video_stream.x.dtype).eps * apart.video_stream.x.abs().max().item()
        assert torch.allclose(beside.video_stream.x, apart.video_stream.x, rtol=0, atol=100 * last_place)
    assert not torch.allclose(alone[0].video_stream.x, alone[1].video_stream.x, atol=0.1), "or this says nothing"


@pytest.mark.parametrize("frame_rate", [24.0, 60.0])
def test_the_audio_of_one_frame_is_one_audio_latent(frame_rate: float, desk: Desks) -> None:
    call = EncodeAudio(InputAudio(audio_file(tone(0.02)), 0.02), 0.0, VideoShape(1, 64, 64, frame_rate))
    heard = cast(AudioLatents, desk("2.3").stages["audio_encoder"].run(call, NoProgress())).audio
    assert heard.shape == (1, 8, 1, 16) and heard.isfinite().all()


@pytest.mark.parametrize(
    "ask",
    [
        lambda: {"pipeline": "ti2vid_one_stage", "frame_rate": 60},
        lambda: {
            "pipeline": "audio_to_video",
            "height": 128,
            "frame_rate": 60,
            "sound": {"sound": InputAudio(audio_file(tone(0.02)), 0.02)},
        },
        lambda: {"pipeline": "retake", "from_seconds": 0, "to_seconds": 0.04, "reference_video": {"footage": film()}},
    ],
    ids=["fast", "to a sound", "of a film with sound"],
)
def test_one_frame_is_made(ask: Callable[[], dict[str, Any]], desk: Desks) -> None:
    here = desk("2.3")
    video = cast(Video, here.run(here.ask(**{**SMALL, **ask()}, num_frames=1, output_format="mp4").plan(here.family))["video"])
    assert video.shape.num_frames == 1


@pytest.mark.parametrize(("width", "height"), [(1, 1), (1, 40), (40, 1)])
def test_an_image_of_one_row_of_pixels_is_an_image(width: int, height: int, desk: Desks) -> None:
    call = EncodeImage(InputImage(picture(width, height)), 64, 64)
    made = cast(Latents, desk("2.3").stages["vae_encoder"].run(call, NoProgress())).video
    assert made.shape == (1, 128, 1, 2, 2) and made.isfinite().all()


def test_an_image_of_another_aspect_is_cut_to_its_middle_and_not_stretched(desk: Desks) -> None:
    """Unlike in diffusers' `LTX2ImageToVideoPipeline`, which gives the same for the middle alone."""
    here, file = desk("2.3"), picture(256, 64)
    stage = cast(LTX2VAEEncoder, here.stages["vae_encoder"])
    made = stage.prepare(EncodeImage(InputImage(file), 64, 128), NoProgress())
    middle = apply_image_conditioning_crf(np.array(Image.open(io.BytesIO(file)).crop((64, 0, 192, 64))), here.family.version.image_crf)
    assert np.array_equal(made.pixels[0], middle)


def test_an_image_is_read_once_for_both_stages_and_can_be_encoded_again(desk: Desks, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = desk("2.3").stages["vae_encoder"]
    photo = InputImage(picture(90, 70))
    stage.prepare(EncodeImage(photo, 32, 64), NoProgress())
    monkeypatch.delattr("aiprod_components.media.images.read_in_sandbox")
    prepared = stage.prepare(EncodeImage(photo, 64, 128), NoProgress())
    assert torch.equal(stage.run(prepared, NoProgress()).video, stage.run(prepared, NoProgress()).video)
