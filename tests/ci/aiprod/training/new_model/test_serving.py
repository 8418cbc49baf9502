"""One command leads from real clips to a folder that offers all five pipelines."""

import json
import shutil

import av
import pytest
import torch
import yaml
from safetensors.torch import load_file

from aiprod import Keyframe, VideoGenerator, VideoSettings
from aiprod.training.model_upload import model_files
from aiprod.training.pretrain.pixels import FrameReader, half_resolution
from aiprod.training.pretrain.text import CachedPromptEncoder, HiddenStateCache
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.cameras import CAMERA_MOVES
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.frames import to_unit
from aiprod_components.models.text.video_vocabulary import match_terms
from aiprod_components.pipelines import parse_request
from aiprod_components.stages.reference import PreparedFrames, apply_estimators
from aiprod_components.values import VideoShape
from deployments.messages.receipts import applied_loras
from tests.support.aiprod.training.new_models import (
    RABBIT,
    STREET,
    plan,
    quick_wishes,
    weights_in,
)
from tests.support.commands import run
from tests.support.components.models.estimators import write_depth_estimator, write_pose_estimator
from tests.support.parameters import slow_but

CPU = torch.device("cpu")


def test_the_folder_makes_videos_with_audio_in_all_five_pipelines(made, footage, tmp_path):
    moved = shutil.copytree(made.model, tmp_path / "elsewhere")
    with VideoGenerator.from_pretrained(moved, device="cpu") as generator:
        generator.generate(STREET, VideoSettings(num_frames=1, output_format="png")).save(image := tmp_path / "still.png")
        followed = {"reference_video": footage / "rabbit-1.mp4", "size": "64x64"}  # a size asks for the crop
        asked = [
            ("ti2vid_two_stages", {"num_frames": 29, "num_inference_steps": 2}),
            ("ti2vid_one_stage", {"num_frames": 17, "num_inference_steps": 2}),
            ("distilled", {"num_frames": 17}),
            ("ic_lora", {"num_frames": 17, "control": "canny", **followed}),
            ("ic_lora", {"num_frames": 5, "control": "flow", **followed}),
            ("keyframe_interpolation", {"num_frames": 17, "num_inference_steps": 2, "keyframes": (Keyframe(image, 16),)}),
        ]
        for pipeline, fields in asked:
            generator.generate(STREET, VideoSettings(model=f"aiprod/{pipeline}", **fields)).save(tmp_path / "video.mp4")
            with av.open(tmp_path / "video.mp4") as video:
                assert (video.streams.video[0].frames, len(video.streams.audio)) == (fields["num_frames"], 1), pipeline


def test_accelerated_requests_skip_passes_by_the_models_own_table(made):
    with VideoGenerator.from_pretrained(made.model, device="cpu") as generator:
        assert not generator.generate(STREET, VideoSettings(acceleration="regular")).warnings
    (table,) = json.loads((made.model / "magnitudes.json").read_text())
    assert len(table["unconditional"]) == json.loads((made.model / "model.json").read_text())["num_inference_steps"]


@pytest.mark.parametrize("cameras", slow_but(["camera_jib_up", "cameras"], "camera_jib_up"))
def test_a_finished_model_gets_the_optional_loras(cameras, copied, footage, tmp_path):
    args = {"depth_estimator": str(write_depth_estimator(tmp_path / "d")), "pose_estimator": write_pose_estimator(tmp_path / "p", score=1)}
    settings = [f"{part}.{name}=2" for part in (cameras, "depth", "pose", "detail") for name in ("steps", "batch")]
    result = run("train", str(copied.run), *settings, *(f"{name}={folder}" for name, folder in args.items()))
    assert result.exit_code == 0, result.output
    family = make_family("aiprod", weights=str(copied.model), **args)
    assert {lora.camera for lora in family.loras.values()} - {None} == (set(CAMERA_MOVES) if cameras == "cameras" else {"jib_up"})
    assert all(family.lora(name).control == name for name in ("depth", "pose", "detail"))
    (call,) = (
        step.call for step in parse_request({"prompt": "a street, jib up"}, family=family).plan(family).steps if step.stage_id == "denoiser"
    )
    assert [lora["name"] for lora in applied_loras(call)] == ["camera_jib_up"]
    card = (copied.model / "README.md").read_text()
    assert all(words in card for words in ("`jib_up`", "--arg depth_estimator=FOLDER", "captions: English.")) and str(tmp_path) not in card
    with pytest.raises(InvalidRequestError, match="--part depth --anew"):
        plan(copied.run, {"depth_estimator": "another/estimator"}, folder=None)

    # The references of training are what serving makes of the same frames.
    span = plan(copied.run, {}, folder=None).footage.held_out[0]
    frames = half_resolution(FrameReader([span]).frames(span))[None]
    for control in ("depth", "pose", "detail"):
        seen = apply_estimators(PreparedFrames(frames.clone(), (control,)), NoProgress(), family=family, device=CPU)
        (file,) = copied.run.glob(f"cache/latents/*/{control}*/*/{span.name}.safetensors")
        torch.testing.assert_close(load_file(file)["latents"], family.load("vae").encode(to_unit(seen))[0].half(), rtol=0.01, atol=0.01)
    stored = yaml.safe_load((copied.run / "recipe.yaml").read_text())
    del stored["parts"]["camera_jib_up"]  # and its folder stays
    (copied.run / "recipe.yaml").write_text(yaml.safe_dump(stored))
    assert run("train", str(copied.run), "camera_jib_up.steps=2", "--plan").exit_code == 0
    assert run("train", str(copied.run)).exit_code == 0


def test_a_missing_estimator_is_refused_before_any_part_is_trained(footage, t5, tmp_path):
    with pytest.raises(CheckpointError, match="depth_estimator /absent is not"):
        plan(footage, quick_wishes(t5, tmp_path / "model") | {"depth": {"steps": 1}, "depth_estimator": "/absent"}, folder=tmp_path / "run")


def test_the_terms_of_the_captions_are_learnt_and_the_t5_is_not(made):
    before, after = (load_file(folder / "text_encoder.safetensors") for folder in (made.run / "text/weights", made.model))
    changed = {name for name in before if not torch.equal(before[name].float(), after[name].float())}
    assert changed == {"terms.weight", "project.weight", "project.bias"}
    learnt = set(after["terms.weight"].any(dim=1).nonzero().flatten().tolist())
    assert learnt == {match.term + 1 for caption in (STREET, RABBIT) for match in match_terms(caption)}
    assert len(learnt) == 2


def test_the_server_encodes_a_caption_as_training_did(made):
    served = LocalStages(make_family("aiprod", weights=str(made.model)), device=CPU)["text_encoder"]
    prompts = CachedPromptEncoder(HiddenStateCache(made.run / "cache/captions"), made.model, learns=False, device=CPU)
    trained = prompts.encode([STREET], video=VideoShape(1, 32, 32, 16.0))
    torch.testing.assert_close(served.run(EncodePrompt(STREET, None), NoProgress()).embeds, trained.prompt_embeds)


def test_what_is_published_has_figures_but_no_caption_path_or_optimizer_state(made, t5):
    files = model_files(made.model, repository="me/street")
    assert set(files) == {str(file.relative_to(made.model)) for file in made.model.rglob("*") if file.is_file()}
    card = files["README.md"].decode()
    assert all(words in card for words in ("aiprod serve me/street", "PSNR", "SSIM 0.98 or more", "a shown street", "samples/0.mp4"))
    for file in (file for file in made.model.rglob("*") if file.is_file()):
        content = file.read_bytes()
        assert b"secret" not in content and str(t5.parent).encode() not in content, file
    assert not list(made.run.rglob("checkpoint*.pt"))


@pytest.mark.slow
def test_a_finished_model_gets_a_tiny_decoder_only_when_it_is_named_and_then_serves_it(copied):
    recipe = yaml.safe_load((copied.run / "recipe.yaml").read_text())
    del recipe["parts"]["tiny_decoder"]
    (copied.run / "recipe.yaml").write_text(yaml.safe_dump(recipe))
    shutil.rmtree(copied.run / "tiny_decoder")
    (copied.model / "tiny_decoder.safetensors").unlink()
    assert plan(copied.run, {}, folder=None).parts_to_train == []
    before = weights_in(copied.model)
    result = run("train", str(copied.run), "--part", "tiny-decoder", "--steps", "2")
    assert result.exit_code == 0 and "is ready" in result.stderr, result.output
    assert {name for name, _ in weights_in(copied.model).items() ^ before.items()} == {"tiny_decoder.safetensors"}
    with VideoGenerator(copied.model, device="cpu") as generator:
        settings = VideoSettings(model="aiprod/ti2vid_one_stage", num_frames=5, num_inference_steps=1, acceleration="regular")
        assert generator.generate(STREET, settings).timings[-1].left_out == "the VAE's decoder"
