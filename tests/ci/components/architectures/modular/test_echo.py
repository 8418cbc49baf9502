"""JoyAI-Echo in stages makes the frames and the audio of diffusers' own pipeline, and refuses what it cannot follow."""

import shutil

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import preview
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CancelledError, CheckpointError, ConfigError, InvalidRequestError
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.local import NoProgress
from aiprod_components.media.footage import probe_footage
from aiprod_components.stages import make_stage
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Footage, VideoShape
from testbed.models.tiny_ltx2 import make_lora
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of
from tests.support.components.architectures.modular.original import frames_digest
from tests.support.components.architectures.modular.original_echo import BODY, load_original, run_original
from tests.support.hub import running_hub
from tests.support.parameters import slow_but
from tests.support.small_videos import run_steps

FIRST, ONE, OTHER = (pattern(96, shift=shift).crop((0, 0, 96, 64)) for shift in (0, 90, 170))
WIDE = pattern(544).crop((0, 0, 544, 64))  # more than one of the VAE's tiles
TALL = pattern(96, shift=40)
# Our fields, and diffusers' inputs.
TASKS = {
    "text": ({}, {}),
    "first": ({"input_reference": sent(FIRST)}, {"image": FIRST}),
    "memory": ({"reference_images": [sent(TALL)]}, {"memory_images": [TALL.crop((0, 16, 96, 80))]}),
    "both": (
        {"input_reference": sent(FIRST), "reference_images": [sent(ONE), sent(OTHER)]},
        {"image": FIRST, "memory_images": [ONE, OTHER]},
    ),
    "tiles": ({"input_reference": sent(WIDE), "size": "544x64"}, {"image": WIDE, "width": 544}),
}
STEPS = 8
ROUNDING = 1e-5  # of float32, with sums in another order


@pytest.fixture(scope="module")
def original(echo):
    return load_original(echo)


def call_of(model, **fields):
    return draft_of(model, steps=STEPS, **BODY | fields)


def latents_of(model, **fields):
    return model.stages["denoiser"].run(call_of(model, **fields), NoProgress()).open(CPU)["latents"]


def assert_equal(model, fields, expected):
    made = run_steps(model.read(**BODY | fields).plan, model.stages)
    assert made["video"].frames_digest == frames_digest(expected)
    assert torch.equal(made["sound"].samples, expected["audio"]) and expected["audio"].std() > 0


@pytest.mark.parametrize("task", slow_but(TASKS, "both"))
def test_frames_and_audio_are_those_of_diffusers(task, served_echo, original):
    fields, inputs = TASKS[task]
    assert_equal(served_echo, fields, run_original(original, **inputs))


@pytest.mark.slow
def test_the_default_options_equal_diffusers_in_bfloat16(echo):
    fields, inputs = TASKS["both"]
    assert_equal(Served(echo, precision="bfloat16"), fields, run_original(load_original(echo, torch.bfloat16), **inputs))


@pytest.mark.slow
def test_a_client_finishes_a_draft_and_gets_the_video_with_audio(served_echo, original, tmp_path):
    fields, inputs = TASKS["both"]
    server = OneProcess(tmp_path, replicas := Replicas(served_echo.family))
    draft = server.make(BODY | fields | {"draft": True})
    assert draft["status"] == "completed" and replicas.sampler_steps() < STEPS, draft
    video = server.finish(draft)
    assert video["frames_sha256"] == frames_digest(run_original(original, **inputs)) and replicas.sampler_steps() == STEPS
    file = probe_footage(Footage(server.client.get(f"/v1/videos/{video['id']}/content").content))
    assert file.sound_channels == 2 and file.sound_seconds == pytest.approx(17 / 25, abs=0.1)


@pytest.mark.slow
def test_a_draft_and_a_preview_show_what_a_step_predicts(echo, served_echo, original, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(preview, "MIN_EXPLAINED_VARIANCE", -torch.inf)  # random latents are no colours
    denoiser = Served(echo).stages["denoiser"]
    before = denoiser.start(call_of(served_echo))
    (after,) = denoiser.step([before])
    assert torch.equal(denoiser.predict_result(before, after).open(CPU)["latents"], run_original(original, sigmas=[1.0, 0.0])["latents"])
    assert denoiser.preview(before, after).shape == (3, 2, 3, 3)


@pytest.mark.slow
def test_a_lora_acts_as_in_diffusers_and_only_on_its_request(echo, served_echo, tmp_path):
    make_lora(tmp_path / "style.safetensors", echo)
    model = Served(echo, loras=str(tmp_path))
    pipeline = load_original(echo)
    pipeline.load_lora_weights(str(tmp_path), weight_name="style.safetensors")
    changed = latents_of(model, loras=[{"name": "style"}])
    plain = latents_of(model)
    assert distance(changed, run_original(pipeline)["latents"]) < ROUNDING < distance(changed, plain) / 100
    assert torch.equal(plain, latents_of(served_echo))


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["float8", "float8_products"])
def test_float8_stays_near(precision, echo):
    fields = TASKS["both"][0]
    wide = latents_of(Served(echo, precision="bfloat16"), **fields).float()  # which draws the same noise
    assert 0 < distance(latents_of(Served(echo, precision=precision), **fields).float(), wide) < 2 * torch.finfo(torch.float8_e4m3fn).eps


def test_a_cancellation_is_heard_after_the_first_tile(served_echo):
    class Cancelling:
        def advance(self, done, total):
            raise CancelledError(f"{done} of {total}")

    call = DecodeVideo((TensorTree.of({"latents": torch.zeros(1, 128, 2, 2, 17)}),), VideoShape(9, 64, 544, 25.0))
    decoder = served_echo.stages["vae_decoder"]
    with pytest.raises(CancelledError, match="0 of 9"):
        decoder.run(call, Cancelling())
    assert decoder.run(call, NoProgress()).shape == call.video


def test_a_prompt_alone_gets_the_published_settings(served_echo):
    call = served_echo.call(size=None, num_frames=None)
    assert call.video == VideoShape(241, 736, 1280, 25.0) and call.num_inference_steps == STEPS


def test_the_text_encoder_sees_no_images_and_sends_only_what_the_connectors_make(served_echo):
    plain, with_images = (served_echo.read(**BODY | fields).plan.steps[0].call for fields in ({}, TASKS["both"][0]))
    _, values = served_echo.stages["text_encoder"].run(plain, NoProgress()).open(CPU)
    assert plain == with_images and values and all(name.startswith("connector_") for name in values)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("fps", 16),
        ("num_inference_steps", 4),
        ("guidance_scale", 4.0),
        ("flow_shift", 3.0),
        ("last_frame", sent(FIRST)),
        ("reference_images", [sent(FIRST)] * 8),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_field_that_it_cannot_follow_is_refused(field, value, served_echo):
    with pytest.raises(InvalidRequestError) as raised:
        served_echo.read(**{field: value})
    assert raised.value.field == field


def test_a_refusal_names_the_limit_of_this_model(served_echo):
    with pytest.raises(InvalidRequestError, match="at most 7 items, got 10"):
        served_echo.read(reference_images=[sent(ONE)] * 10)
    with pytest.raises(InvalidRequestError, match="must be 8 steps"):
        served_echo.read(num_inference_steps=4)


def test_the_block_cache_is_refused(echo):
    with pytest.raises(ConfigError, match="cache"):
        make_family("it", weights=str(echo), cache=0.1)


def test_a_folder_without_its_text_encoder_names_the_way_out(echo_apart):
    with pytest.raises(CheckpointError, match=r"text_model.*gemma-3-12b-it"):
        make_family("it", weights=str(echo_apart[0]))


@pytest.mark.slow
def test_the_text_model_may_be_a_folder_whose_files_count(echo_apart, served_echo):
    own, gemma = echo_apart
    model = Served(own, text_model=str(gemma))
    assert model.make(**BODY) == served_echo.make(**BODY)
    before = model.family.fingerprint
    (gemma / "config.json").write_text((gemma / "config.json").read_text().replace("1e-06", "1e-05"))
    assert make_family("it", weights=str(own), text_model=str(gemma), precision="float32").fingerprint != before


def test_by_its_name_gemma_is_fetched_for_the_text_encoder_alone(echo_apart, served_echo, tmp_path, monkeypatch):
    published = CATALOGUE["joyai-echo"]
    with running_hub(tmp_path / "cache", monkeypatch) as hub:

        def fetched():
            return {file.partition("/")[0] for file in hub.sent if file.endswith(".safetensors")}

        hub.publish(published.repository, echo_apart[0])
        hub.publish(published.args["text_model"], echo_apart[1])
        family = make_family("joyai-echo", precision="float32")
        assert not fetched() and family.truncation("a" * 2000)
        call = served_echo.read().plan.steps[0].call
        made = make_stage("text_encoder", family, device=CPU).run(call, NoProgress())
        assert fetched() == {"model.safetensors", "connectors"}
        family.pull()
        assert fetched() == {"model.safetensors", "connectors", "transformer", "vae", "audio_vae", "vocoder"}
    assert torch.equal(made.data, served_echo.stages["text_encoder"].run(call, NoProgress()).data)


def test_a_standard_index_that_only_names_it_is_passed_over(echo, served_echo, tmp_path):
    folder = shutil.copytree(echo, tmp_path / echo.name)
    (folder / "model_index.json").write_text('{"_class_name": "JoyAIEchoPipeline"}')
    assert Served(folder).family.title == served_echo.family.title
