"""MiniMax-H3 in stages makes the frames and the audio of diffusers' own pipeline."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
import torch
from diffusers.modular_pipelines.minimax_h3 import MiniMaxH3ImageReference
from safetensors.torch import save_file

from aiprod_components.architectures.hf import preview
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CancelledError
from aiprod_components.local import NoProgress
from aiprod_components.media.footage import probe_footage
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Footage, VideoShape
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.components.architectures.modular.original import BODY, STEPS, frames_digest, load_original, run_original
from tests.support.parameters import slow_but
from tests.support.small_videos import run_steps

FIRST, LAST = (pattern(96, shift=shift).crop((0, 0, 96, 64)) for shift in (0, 90))
REFERENCES = (pattern(50), LAST)
# The workflow, our fields, and diffusers' inputs.
TASKS = {
    "text": ("fl2va", {}, {}),
    "longer": ("fl2va", {"num_frames": 141}, {"num_frames": 141}),
    "first": ("fl2va", {"input_reference": sent(FIRST)}, {"image": FIRST}),
    "last": ("fl2va", {"last_frame": sent(LAST)}, {"last_image": LAST}),
    "both": ("fl2va", {"input_reference": sent(FIRST), "last_frame": sent(LAST)}, {"image": FIRST, "last_image": LAST}),
    "references": ("ref2va", {"reference_images": [*map(sent, REFERENCES)]}, {"references": [*map(MiniMaxH3ImageReference, REFERENCES)]}),
}
ROUNDING = 1e-5  # of float32, with sums in another order


@pytest.fixture(scope="module")
def original(h3):
    return load_original(h3)


def results_of(model, **fields):
    return run_steps(model.read(**BODY | fields).plan, model.stages)


def latents_of(model, **fields):
    return model.stages["denoiser"].run(draft_of(model, **BODY | fields), NoProgress()).open(CPU)["latents"]


def assert_equal(made, expected):
    assert made["video"].frames_digest == frames_digest(expected)
    assert torch.equal(made["sound"].samples, expected["audio"]) and expected["audio"].std() > 0


@pytest.mark.parametrize("task", slow_but(TASKS, "references"))
def test_frames_and_audio_are_those_of_diffusers(task, served, original):
    workflow, fields, inputs = TASKS[task]
    assert_equal(results_of(served(workflow), **fields), run_original(original, **inputs))


@pytest.mark.slow
def test_in_bfloat16_the_reference_equals_diffusers_and_the_default_path_rounds_no_more(h3, original):
    _, fields, inputs = TASKS["both"]
    expected = run_original(load_original(h3, torch.bfloat16), **inputs)
    assert_equal(results_of(Served(h3, precision="bfloat16", reference=True), **fields), expected)
    exact = run_original(original, **inputs)["latents"]
    assert distance(latents_of(Served(h3, precision="bfloat16"), **fields), exact) < 1.2 * distance(expected["latents"], exact)


def test_calls_are_prepared_side_by_side_and_start_without_their_inputs(served):
    denoiser = served().stages["denoiser"]
    calls = [draft_of(served(), **BODY | {"flow_shift": shift, "num_inference_steps": steps}) for shift, steps in ((2.0, 1), (9.0, 2))]
    with ThreadPoolExecutor(2) as threads:
        prepared = list(threads.map(lambda call: denoiser.prepare(call, NoProgress()), calls))
    for call, ready in zip(calls, prepared, strict=True):
        bare = replace(ready, call=replace(call, prompt_embeds=None))
        expected = denoiser.run(call, NoProgress()).data
        assert all(torch.equal(denoiser.run(bare, NoProgress()).data, expected) for _ in range(2))


def test_frames_leave_and_a_cancellation_is_heard_after_the_first_clip(served):
    class Cancelling:
        def advance(self, done, total):
            raise CancelledError(f"{done} of {total}")

    call = DecodeVideo((TensorTree.of({"latents": torch.zeros(1, 24, 37, 4, 4)}),), VideoShape(124, 64, 64, 24.0))
    pieces = []
    with pytest.raises(CancelledError, match="17 of 124"):
        pieces.extend(served().stages["vae_decoder"].compute(call, Cancelling()).pieces)
    assert sum(piece.shape[1] for piece in pieces) == 17


def test_a_client_finishes_a_draft_and_gets_the_video_with_audio(served, original, tmp_path):
    _, fields, inputs = TASKS["both"]
    server = OneProcess(tmp_path, replicas := Replicas(served().family))
    draft = server.make(BODY | fields | {"draft": True})
    assert draft["status"] == "completed" and replicas.sampler_steps() < STEPS, draft
    video = server.finish(draft)
    assert video["frames_sha256"] == frames_digest(run_original(original, **inputs)) and replicas.sampler_steps() == STEPS
    file = probe_footage(Footage(server.client.get(f"/v1/videos/{video['id']}/content").content))
    assert file.sound_channels == 2 and file.sound_seconds == pytest.approx(124 / 24, abs=0.1)
    longer = server.post("/extensions", {"video": {"id": video["id"]}, "prompt": "on", "seconds": "4"})
    assert longer["num_frames"] == 124 + 6 * 17
    assert server.client.get("/v1/models").json()["data"][0]["grid"]["time"] == 17


@pytest.mark.slow
def test_a_client_sends_references(served, original, tmp_path):
    workflow, fields, inputs = TASKS["references"]
    video = OneProcess(tmp_path, Replicas(served(workflow).family, shared=True)).make(BODY | fields)
    assert video["frames_sha256"] == frames_digest(run_original(original, **inputs))


@pytest.mark.slow
def test_a_draft_and_a_preview_show_where_a_step_heads(h3, served, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(preview, "MIN_EXPLAINED_VARIANCE", -torch.inf)  # random latents are no colours
    denoiser = Served(h3).stages["denoiser"]
    before = denoiser.start(draft_of(served(), **BODY))
    (after,) = denoiser.step([before])
    assert distance(denoiser.predict_result(before, after).open(CPU)["latents"], latents_of(served(), num_inference_steps=1)) < ROUNDING
    assert denoiser.preview(before, after).shape == (preview.MAX_FRAMES, 4, 6, 3)


@pytest.mark.slow
def test_flow_shift_is_that_of_the_videos_scheduler(h3, served):
    pipeline = load_original(h3)
    pipeline.scheduler.set_shift(4.0)
    assert_equal(results_of(served(), flow_shift=4.0), run_original(pipeline))


def write_lora_in_original_names(file, family):
    generator = torch.Generator().manual_seed(0)
    tensors = {}
    for layer, outputs in (("attn.qkv_proj", 192), ("mlp.fc1", 128)):
        tensors[f"diffusion_model.blocks.0.{layer}.lora_A.weight"] = torch.randn(2, 32, generator=generator)
        tensors[f"diffusion_model.blocks.0.{layer}.lora_B.weight"] = torch.randn(outputs, 2, generator=generator)
    save_file(tensors, file)


@pytest.mark.slow
@pytest.mark.parametrize("write", [write_lora, write_lora_in_original_names])
def test_a_lora_acts_as_in_diffusers_and_only_on_its_request(write, h3, served, tmp_path):
    write(tmp_path / "style.safetensors", served().family)
    model = Served(h3, loras=str(tmp_path))
    pipeline = load_original(h3)
    pipeline.load_lora_weights(str(tmp_path), weight_name="style.safetensors")
    plain = latents_of(model)
    changed = latents_of(model, loras=[{"name": "style"}])
    assert distance(changed, run_original(pipeline)["latents"]) < ROUNDING < distance(changed, plain) / 100
    assert torch.equal(latents_of(model), plain)


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["float8", "float8_products"])
def test_float8_stays_near(precision, h3, served):
    fields = TASKS["first"][1]
    spacing = torch.finfo(torch.float8_e4m3fn).eps
    assert 0 < distance(latents_of(Served(h3, precision=precision), **fields), latents_of(served(), **fields)) < spacing
