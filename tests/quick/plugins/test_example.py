"""Each part of the example plugin, in one process with the miniature's real weights."""

import io

import av
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod import InvalidRequestError, VideoGenerator, VideoSettings
from aiprod_components.media.decode import decode_video

PROMPT = "a big red ball bounces on a navy background"
SMALL = {"pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 5, "num_inference_steps": 3, "seed": 3}


@pytest.fixture(scope="module")
def generator(example):
    with VideoGenerator("miniature", plugins=example, device="cpu") as made:
        yield made


def make(generator, settings=None, **more):
    return generator.generate(PROMPT, VideoSettings(**SMALL | (settings or {}), more=more))


def still(generator, **more):
    """Return the exact pixels of a one-frame video."""
    return np.array(Image.open(io.BytesIO(make(generator, {"num_frames": 1}, **more).data)).convert("RGB"))


def stages(video):
    return [timing.stage for timing in video.timings]


def test_a_request_without_the_plugins_fields_gives_the_video_of_a_model_without_it(generator):
    with VideoGenerator("miniature", device="cpu") as plain:
        assert make(generator).data == make(plain).data


def test_a_stage_on_frames_gets_the_decoders_exact_frames(generator):
    assert np.array_equal(still(generator, enlarge=3), still(generator).repeat(3, axis=0).repeat(3, axis=1))


def test_stages_on_frames_run_in_their_declared_order(generator):
    expected = still(generator).repeat(2, axis=0).repeat(2, axis=1)
    expected[:8, :8] = 255  # not enlarged, since the logo comes second
    assert np.array_equal(still(generator, logo="acme", enlarge=2), expected)


def test_a_changed_video_keeps_its_audio_and_length(generator):
    def audio(video):
        with av.open(io.BytesIO(video.data)) as file:
            return [bytes(packet) for packet in file.demux(audio=0)]

    plain, enlarged = make(generator), make(generator, enlarge=2)
    assert decode_video(enlarged.data).shape == (5, 64, 64, 3)
    assert audio(enlarged) == audio(plain)


def test_the_watermark_comes_after_the_stages_on_frames(example, generator):
    from aiprod_components.watermarks import make_watermark

    unmarked = torch.from_numpy(still(generator, enlarge=4))
    with VideoGenerator("miniature", plugins=example, watermark="visible", device="cpu") as marking:
        marked = still(marking, enlarge=4)
    assert np.array_equal(marked, make_watermark("visible").apply(unmarked[None, None], start=0)[0, 0])
    assert not np.array_equal(marked, unmarked)


def test_a_stage_on_latents_runs_for_each_chunk_before_the_decoder(generator):
    long = {"num_frames": 57, "size": "64x64"}
    softened = make(generator, long, soften=1.0)
    assert stages(softened)[-3:] == ["softener", "softener", "vae_decoder"]

    def edges(video):
        return decode_video(video.data).float().diff(dim=2).abs().mean(dim=(1, 2, 3))

    blurred, plain = edges(softened), edges(make(generator, long))
    assert blurred[:33].mean() < plain[:33].mean()
    assert blurred[33:].mean() < plain[33:].mean()


def test_a_stage_on_the_file_runs_last_and_leaves_the_frames(generator):
    titled = make(generator, title="Ünïcode title", enlarge=2)
    with av.open(io.BytesIO(titled.data)) as file:
        assert file.metadata["title"] == "Ünïcode title"
    assert stages(titled)[-2:] == ["enlarger", "titler"]
    assert titled.frames_sha256 == make(generator, enlarge=2).frames_sha256


def test_a_plugins_scheduler_gives_the_video_of_its_noise_levels(generator):
    levels = [1.0, (2 / 3) ** 2, (1 / 3) ** 2, 0.0]
    by_levels = make(generator, {"num_inference_steps": None}, sigmas=levels)
    assert torch.allclose(decode_video(make(generator, scheduler="quadratic").data).float(), decode_video(by_levels.data).float(), atol=2)
    assert by_levels.frames_sha256 != make(generator).frames_sha256


def test_a_plugins_sampler_of_second_order_comes_closer_to_many_steps_than_euler(generator):
    def frames(steps, sampler):
        video = make(generator, {"num_inference_steps": steps, "guidance_scale": 1.0}, sampler=sampler)
        return decode_video(video.data).float()

    exact = frames(40, "heun")
    assert (frames(6, "midpoint") - exact).abs().mean() < (frames(6, "euler") - exact).abs().mean()


def test_a_plugins_sampler_is_priced_by_its_evaluations(generator):
    def passes(sampler):
        settings = VideoSettings(**SMALL, guidance_scale=1.0, more={"sampler": sampler})
        return next(step["work"]["network_calls"] for step in generator.plan(PROMPT, settings)["steps"] if step["stage"] == "denoiser")

    assert passes("midpoint") == passes("heun") > passes("euler")


def test_a_plugins_guider_applies_only_to_the_request_that_chooses_it(generator):
    one_step = {"num_inference_steps": 1, "guidance_scale": 4.0, "num_frames": 1}
    # At noise level 1, this guider is classifier-free guidance.
    assert make(generator, one_step, guider="fading").frames_sha256 == make(generator, one_step).frames_sha256
    plain = make(generator, {"guidance_scale": 4.0}).frames_sha256
    assert make(generator, {"guidance_scale": 4.0}, guider="fading").frames_sha256 != plain
    assert make(generator, {"guidance_scale": 4.0}).frames_sha256 == plain


@pytest.mark.parametrize(
    ("more", "field", "said"),
    [
        ({"enlarge": 5}, "enlarge", "4"),
        ({"enlarge": "much"}, "enlarge", "much"),
        ({"enlage": 2}, "enlage", "enlarge"),
        ({"logo": "../secret"}, "logo", "secret"),
        ({"logo": "other"}, "logo", "logo other is unknown"),
        ({"sampler": "mid"}, "sampler", "midpoint"),
        ({"guider": "fading", "guidance_scale": 1.0}, "guider", "needs guidance"),
    ],
)
def test_a_wrong_value_is_refused_by_its_field(generator, more, field, said):
    with pytest.raises(InvalidRequestError, match=said) as refused:
        make(generator, **more)
    assert refused.value.field == field


def test_a_pipeline_names_the_model_that_it_lacks(generator):
    with pytest.raises(InvalidRequestError, match="wan_then_detail needs the model wan, and the models are miniature"):
        generator.generate(PROMPT, VideoSettings(pipeline="wan_then_detail"))


def test_a_draft_passes_through_the_stages_too(generator):
    assert decode_video(make(generator, {"draft": True}, enlarge=2).data).shape == (5, 64, 64, 3)
