"""A tiny network that overfits its clips gives them back through the stage that serves it.

Two clips make the network depend on what tells them apart: a caption, a draft, a reference or audio.
"""

import shutil
from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F

from aiprod import training
from aiprod.training import miniature
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.objectives.sources import Pair
from aiprod_components.architectures import make_family
from aiprod_components.calls import (
    EVALUATIONS_PER_STEP,
    AudioPin,
    DecodeAudio,
    DecodeClip,
    Denoise,
    EncodeAudio,
    EncodeFrames,
    EncodePrompt,
    Guidance,
    Guide,
    LoraUse,
    Pin,
    Refine,
    Sampling,
    Upsample,
)
from aiprod_components.calls.decoding import DecodeTiny
from aiprod_components.diffusion.schedulers import shifted_flow
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.stages.audio_encoder import PreparedAudio
from aiprod_components.tensors import Frames, Latents
from testbed.models.tiny_aiprod import AUDIO, BACKBONE, CONFIGS, MODEL
from tests.support.aiprod.training import known_clips as known
from tests.support.aiprod.training.all_objectives import objectives_in
from tests.support.aiprod.training.known_clips import CAPTIONS, CLIPS, CPU, HALVED, LATENTS, REFERENCES, VIDEO, distance
from tests.support.aiprod.training.new_models import real_frames
from tests.support.tiny_models import write_aiprod

NEAR = 0.45  # twice what training leaves; untrained networks are about 1 away
HALFWAY = 0.7  # to the other clip, for layers that can only shift whole frames
SHALLOW = replace(BACKBONE, attention_blocks=1, feed_forward=2)
LEVELS = {"mean": 0.8, "std": 1.5, "highest": 0.1}
SAMPLING = Sampling(shifted_flow(6, shift=MODEL.shift), Guidance(), seed=7)
CAPTION = CAPTIONS[0]
TEXTS = (CAPTION, "")  # the denoiser learns the second clip for the empty prompt
ONE_CAPTION = replace(CLIPS, texts=(CAPTION, CAPTION), copies=4)
OVERFITTED = {FlowLoss}  # in test_lora_overfitting.py


def overfits(*objectives):
    OVERFITTED.update(objectives)
    return lambda test: test


class Served:
    """The stages of a model's folder."""

    def __init__(self, folder):
        self.stages = LocalStages(make_family("aiprod", weights=str(folder)), device=CPU)

    def run(self, call):
        return self.stages[call.stage].run(call, NoProgress())

    def denoise(self, text, sampling=SAMPLING, **given):
        return self.run(Denoise(self.run(EncodePrompt(text, "")), VIDEO, sampling, **given))

    def encode(self, pixels):
        return self.run(EncodeFrames(Frames(pixels, VIDEO.frame_rate), replace(VIDEO, num_frames=pixels.shape[1])))

    def decode(self, latents):
        return self.run(DecodeClip(latents, VIDEO, repeated=0, tail=1)).pixels

    def hear(self, samples):
        return self.stages["audio_encoder"].run(PreparedAudio(EncodeAudio(None, 0.0, VIDEO), samples), NoProgress())


def train(objective, name="run"):
    objective.train(objective.workspace.output / "runs" / objective.recipe.component / name)


def pixel_distance(made, wanted):
    """Return the error as a share of that of the mean colour."""
    mean = wanted.float().flatten(end_dim=-2).mean(dim=0)
    return distance(made - mean, wanted - mean)


@pytest.fixture(scope="module")
def denoiser(tmp_path_factory):
    folder = write_aiprod(tmp_path_factory.mktemp("denoiser"))
    for file in folder.glob("sound_stream.*"):
        file.unlink()
    given = {"first": 0.15, "beginning": 0.15, "stills": 0}
    train(known.flow(folder, replace(CLIPS, texts=TEXTS, copies=4), model=SHALLOW, sigmas=LEVELS, given=given, steps=150))
    return folder


@pytest.fixture(scope="module")
def served(denoiser):
    return Served(denoiser)


@pytest.fixture
def folder(denoiser, tmp_path):
    """A copy of the model whose denoiser knows the clips."""
    return shutil.copytree(denoiser, tmp_path / "model")


@pytest.fixture(scope="module")
def street():
    return torch.from_numpy(real_frames("bikes", width=VIDEO.width, height=VIDEO.height, count=5))[None]


def test_every_objective_for_footage_is_overfitted():
    assert objectives_in(training) - objectives_in(miniature) == OVERFITTED


@overfits(known.FlowObjective)
@pytest.mark.parametrize("sampler", EVALUATIONS_PER_STEP)
def test_a_denoiser_gives_back_the_clip_of_each_caption(sampler, served):
    for text, clip in zip(TEXTS, LATENTS, strict=True):
        assert distance(served.denoise(text, replace(SAMPLING, sampler=sampler)).video, clip) < NEAR


def test_a_denoiser_continues_a_given_first_frame(served):
    pin = Pin(Latents(LATENTS[:1, :, :1]), frame=0, strength=1.0)
    assert distance(served.denoise(CAPTION, pins=(pin,)).video, LATENTS[0]) < NEAR


@overfits(known.DistillationObjective)
@pytest.mark.slow
def test_a_distilled_lora_reaches_the_guided_clip_in_two_steps_without_guidance(folder):
    train(known.distillation(folder, ONE_CAPTION, kept=folder / "kept", count=64, steps=150))
    served = Served(folder)
    guided = served.denoise(CAPTION, replace(SAMPLING, guidance=Guidance(MODEL.guidance_scale))).video
    few = replace(SAMPLING, sigmas=MODEL.distilled_sigmas)
    assert distance(served.denoise(CAPTION, few).video, guided) > NEAR
    assert distance(served.denoise(CAPTION, few, loras=(LoraUse("distilled", 1.0),)).video, guided) < NEAR


def test_factors_that_are_merged_into_a_denoiser_teach_it_another_clip(folder):
    clips = replace(ONE_CAPTION, clean=LATENTS[[1, 1]])
    factors = {"rank": 8, "modules": "blocks"}
    train(known.flow(folder, clips, model=SHALLOW, start_from="denoiser", sigmas=LEVELS, merged=factors, steps=40), "merged")
    assert distance(Served(folder).denoise(CAPTION).video, LATENTS[1]) < NEAR


@pytest.mark.slow
def test_a_refiner_turns_each_upsampled_draft_into_its_clip(folder):
    drafts = {"blur": 0.03, "lowest": 0.45, "highest": 0.55}
    train(known.flow(folder, ONE_CAPTION, component="refiner", model=SHALLOW, sigmas=LEVELS, drafts=drafts, steps=300))
    served = Served(folder)
    prompt = served.run(EncodePrompt(CAPTION, None))
    for half, clip in zip(HALVED, LATENTS, strict=True):
        draft = served.run(Upsample(Latents(half[None]), VIDEO))
        refined = served.run(Refine(prompt, draft, VIDEO, replace(SAMPLING, sigmas=MODEL.refinement_sigmas)))
        assert distance(refined.video, clip) < NEAR


@pytest.mark.slow
@pytest.mark.parametrize("own_steps", [False, True])
def test_a_control_gives_back_the_clip_of_each_reference(own_steps, folder):
    control = {"name": "canny", "rank": 16, "modules": "attention_blocks", "own_steps": own_steps}
    fields = {"model": SHALLOW, "start_from": "denoiser", "sigmas": LEVELS, "control": control, "steps": 200}
    train(known.flow(folder, ONE_CAPTION, component="canny", **fields))
    loras = (LoraUse("canny", 1.0), LoraUse("distilled", 1.0)) if own_steps else (LoraUse("canny", 1.0),)
    sampling = replace(SAMPLING, sigmas=MODEL.distilled_sigmas) if own_steps else SAMPLING
    for reference, clip in zip(REFERENCES, LATENTS, strict=True):
        guide = Guide(Latents(reference[None]), VIDEO, frame=0, strength=1.0)
        assert distance(Served(folder).denoise(CAPTION, sampling, guides=(guide,), loras=loras).video, clip) < NEAR


@overfits(known.AudioStreamObjective)
@pytest.mark.slow
def test_each_clip_gets_its_audio_and_each_audio_its_clip(folder):
    model = replace(CONFIGS["sound_stream"], sound=replace(AUDIO, attention_blocks=1))
    train(known.audio_vae(folder, steps=30))
    train(known.sound_stream(folder, ONE_CAPTION, model=model, steps=200))
    # For the second clip, the audio must overrule the caption.
    train(known.sound_stream(folder, ONE_CAPTION, model=model, start_from="sound_stream", listening=True, steps=450), "listening")
    served = Served(folder)
    for tone, clip in zip(known.tones(), LATENTS, strict=True):
        heard = served.hear(tone)
        assert distance(served.denoise(CAPTION, pins=(Pin(Latents(clip[None]), 0, 1.0),)).audio, heard.audio) < NEAR
        assert distance(served.denoise(CAPTION, audio_pins=(AudioPin(heard, 0, (0, 14)),)).video, clip) < HALFWAY


@overfits(known.AudioVAEObjective, known.VocoderObjective)
@pytest.mark.slow
def test_audio_vae_and_vocoder_give_back_the_pitch_and_the_louder_ear_of_each_tone(tmp_path):
    train(known.audio_vae(write_aiprod(tmp_path), steps=150))
    train(known.vocoder(tmp_path, steps=150))
    served = Served(tmp_path)
    for tone, pitch in zip(known.tones(), known.PITCHES, strict=True):
        (made,) = served.run(DecodeAudio((Latents(LATENTS[:1], served.hear(tone).audio),), VIDEO)).samples
        loudest = torch.fft.rfft(made, n=known.RATE).abs().argmax(dim=1)
        assert loudest.tolist() == pytest.approx([pitch, pitch], rel=0.03)
        left, right = made.std(dim=1)
        assert 1 / 3 < left / tone[0].std() < 3  # the losses are on logarithms, of which the peak is one among hundreds
        assert left > 1.2 * right


@overfits(known.UpsamplerObjective)
def test_an_upsampler_gives_back_the_large_clip(tmp_path):
    train(known.upsampler(tmp_path, Pair(HALVED, LATENTS), steps=40))
    assert distance(Served(tmp_path).run(Upsample(Latents(HALVED[:1]), VIDEO)).video, LATENTS[0]) < NEAR


@overfits(known.VAEObjective)
def test_a_vae_with_a_linear_code_gives_back_real_footage_from_normalized_latents(street, tmp_path):
    train(known.vae(tmp_path, street, steps=2, learning_rate=1e-4))
    served = Served(tmp_path)
    latents = served.encode(street)
    assert pixel_distance(served.decode(latents), street) < NEAR
    assert latents.video.std().item() == pytest.approx(1, abs=0.1)


@pytest.mark.slow
def test_a_vae_without_a_linear_code_gives_back_real_footage(street, tmp_path):
    train(known.vae(tmp_path, street, model=replace(CONFIGS["vae"], widths=(8, 8, 16, 16), linear_code=False), steps=200))
    served = Served(tmp_path)
    assert pixel_distance(served.decode(served.encode(street)), street) < NEAR


@overfits(known.TinyDecoderObjective)
@pytest.mark.slow
def test_a_tiny_decoder_gives_back_real_footage(street, tmp_path):
    train(known.vae(tmp_path, street, learning_rate=1e-4))
    train(known.tiny_decoder(tmp_path, street, steps=150))
    served = Served(tmp_path)
    video = served.run(DecodeTiny((served.encode(street),), replace(VIDEO, num_frames=5)))
    assert pixel_distance(decode_video(video.data), street) < NEAR


@overfits(known.PreviewObjective)
def test_a_preview_shows_real_footage_at_a_small_size(street, folder):
    train(known.vae(folder, street, learning_rate=1e-4))
    train(known.preview(folder, known.Always(street)))
    served = Served(folder)
    stage = served.stages["denoiser"]
    pin = Pin(served.encode(street), frame=0, strength=1.0)
    state = stage.start(Denoise(served.run(EncodePrompt(CAPTION, None)), replace(VIDEO, num_frames=5), SAMPLING, (pin,)))
    small = F.avg_pool3d(street[0, [0, 3]].float(), (8, 8, 1))
    assert pixel_distance(stage.preview(state, *stage.step([state])), small) < NEAR
