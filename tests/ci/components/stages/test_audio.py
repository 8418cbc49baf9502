"""The audio of the miniature: what its stages keep, make and leave alone."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import torch

from aiprod.training.miniature.judge.reader import find_onsets
from aiprod_components.architectures import make_family
from aiprod_components.calls import AudioPin, DecodeAudioFile, Denoise, DenoiseAudio, EncodeAudio, Guidance, Refine, Sampling
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.audio import read_audio
from aiprod_components.media.output.encode import encode_audio
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.stages import stages_of
from aiprod_components.tensors import AudioLatents, Latents, Waveform
from aiprod_components.values import InputAudio, VideoShape
from tests.support.components.stages.calls import some_prompt

RATE = 16_000
VIDEO = VideoShape(num_frames=33, height=32, width=32, frame_rate=16.0)
CLICKS = (0.5, 1.25)


@pytest.fixture(scope="module")
def family() -> Family:
    return make_family("miniature")


@pytest.fixture(scope="module")
def stages(family: Family) -> LocalStages:
    return LocalStages(family, device=torch.device("cpu"))


def clicking() -> InputAudio:
    """Two short clicks in silence."""
    samples = torch.zeros(1, 2, 33_000)
    for time in CLICKS:
        start = round(time * RATE)
        samples[:, :, start : start + 160] = 0.5 * torch.sin(torch.arange(160) * 0.95) * torch.linspace(1, 0, 160)
    return InputAudio(encode_audio(Waveform(samples, RATE), container="wav"), 33_000 / RATE)


@pytest.fixture(scope="module")
def heard(stages: LocalStages) -> AudioLatents:
    return stages["audio_encoder"].run(EncodeAudio(clicking(), 0.0, VIDEO), NoProgress())


def some_draft(*, pins: tuple[AudioPin, ...] = (), sampler: str = "euler") -> Denoise:
    return Denoise(some_prompt(5), VIDEO, Sampling((1.0, 0.5, 0.0), Guidance(), 1, sampler), audio_pins=pins)


def test_clicks_stay_where_they_are_when_an_audio_is_encoded_and_decoded(stages: LocalStages, heard: AudioLatents):
    file = stages["audio_decoder"].run(DecodeAudioFile(heard, VIDEO, "wav"), NoProgress())
    samples = torch.from_numpy(read_audio(InputAudio(file.data), sample_rate=RATE, start=0.0, seconds=2.0))
    assert find_onsets(samples, sample_rate=RATE) == pytest.approx(CLICKS, abs=0.02)


@pytest.mark.parametrize("sampler", ["euler", "heun"])
def test_a_given_audio_comes_out_as_it_went_in(sampler: str, stages: LocalStages, heard: AudioLatents):
    draft = stages["denoiser"].run(some_draft(pins=(AudioPin(heard, 0, (0, 33)),), sampler=sampler), NoProgress())
    torch.testing.assert_close(draft.audio, heard.audio, rtol=0, atol=0)


def test_images_that_follow_a_given_audio_share_no_step_with_others(stages: LocalStages, heard: AudioLatents):
    denoiser = stages["denoiser"]
    states = [denoiser.start(some_draft(pins=pins)) for pins in ((AudioPin(heard, 0, (0, 33)),), ())]
    with pytest.raises(ValueError, match="all or none given audio"):
        denoiser.step(states)


def test_refinement_leaves_the_audio_as_it_is(stages: LocalStages, heard: AudioLatents):
    draft = Latents(torch.randn(1, 64, 9, 2, 2, generator=torch.Generator().manual_seed(0)), heard.audio)
    refined = stages["refiner"].run(Refine(some_prompt(5), draft, VIDEO, Sampling((0.4, 0.0), Guidance(), 1)), NoProgress())
    assert refined.audio is heard.audio


def test_an_audio_can_be_made_without_images(stages: LocalStages):
    call = DenoiseAudio(some_prompt(5), replace(VIDEO, height=0, width=0), Sampling((1.0, 0.5, 0.0), Guidance(3.0), 1))
    audio, again, other = (
        stages["denoiser"].run(each, NoProgress()).audio for each in (call, call, replace(call, sampling=replace(call.sampling, seed=2)))
    )
    assert audio.shape == (1, 32, 33, 1) and torch.equal(audio, again) and not torch.allclose(audio, other, atol=0.1)


def test_weights_without_audio_are_served_silent(tmp_path: Path):
    shutil.copytree(SHIPPED_WEIGHTS, tmp_path, ignore=shutil.ignore_patterns("vocoder.*"), dirs_exist_ok=True)
    family = make_family("miniature", weights=str(tmp_path))
    assert not family.makes_audio and not {"audio_encoder", "audio_decoder"} & set(stages_of(family))
    stages = LocalStages(family, device=torch.device("cpu"))
    assert stages["denoiser"].run(some_draft(), NoProgress()).audio is None
