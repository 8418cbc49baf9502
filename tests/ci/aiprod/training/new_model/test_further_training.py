"""A finished model is trained further, in its run or from its weights."""

import json
import shutil

import pytest
import torch
from safetensors.torch import load_file

from aiprod.training.pretrain.design import Design
from aiprod.training.pretrain.run import training_of
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.awkward import write
from tests.support.aiprod.training.new_models import (
    TRAINED,
    Watching,
    plan,
    real_frames,
)
from tests.support.commands import run


def test_the_design_of_a_begun_run_or_of_its_first_weights_cannot_change(made, footage, tmp_path):
    with pytest.raises(InvalidRequestError, match="was begun with design"):
        plan(made.run, {"design": {"skip": 0.9}}, folder=None)
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "model"), "weights": str(made.model), "design": {"open_gates": False}}
    with pytest.raises(InvalidRequestError, match="leave design out"):
        plan(footage, user_settings, folder=tmp_path / "run")


def test_a_run_from_first_weights_keeps_their_stage_2_and_only_the_optional_loras_that_it_trains(copied, footage, tmp_path):
    for name in ("camera_static", "detail"):
        shutil.copy(copied.model / "loras/canny.safetensors", copied.model / f"loras/{name}.safetensors")
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"refinement_sigmas": [0.7, 0.3, 0]}))
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "second"), "weights": str(copied.model), "detail": {"steps": 1}}
    second = plan(footage, user_settings, folder=tmp_path / "second-run")
    second.folder.mkdir()
    training_of(second).begin(Watching())
    assert second.recipe.refinement_sigmas == (0.7, 0.3, 0)
    assert {lora.stem for lora in second.folder.glob("text/weights/loras/*")} == {"distilled", "canny", "flow", "detail"}


def test_more_steps_of_a_phase_make_the_networks_that_run_with_the_denoiser_adapt(made):
    rounds = plan(made.run, {"complex": {"steps": 30, "learning_rate": 0.1}}, folder=None).rounds
    adapting = dict.fromkeys(("refiner", "distilled", "canny", "flow", "sound", "listening"), 1)
    assert {part: each.steps for part, each in rounds.items()} == {"complex": 28, **adapting}


def test_more_steps_of_the_vae_make_stage_2_adapt_if_the_upsampler_has_its_restorer(made):
    planned = plan(made.run, {"vae": {"steps": 30}}, folder=None)
    assert set(planned.rounds) == {"vae", "upsampler", "refiner", "preview", "tiny_decoder"}
    without_restorer = planned.recipe.model_copy(update={"design": Design()})
    assert set(planned.progress.rounds_left(without_restorer)) == {"vae", "preview", "tiny_decoder"}


def moved_by(before, after):
    """Return the largest change of a weight, for each file of two models."""
    files = [file.relative_to(before) for file in before.rglob("*.safetensors")]
    pairs = {str(file): (load_file(before / file), load_file(after / file)) for file in files}
    return {file: max((old[name].float() - new[name].float()).abs().max().item() for name in old) for file, (old, new) in pairs.items()}


@pytest.mark.slow
@pytest.mark.parametrize("road", ["more steps", "weights"])
def test_a_finished_model_goes_on_with_new_footage_from_all_of_its_weights(road, made, copied, footage, tmp_path):
    more = shutil.copytree(footage, tmp_path / "more")
    write(more / "street-3.mp4", real_frames("bikes")[80:110], caption="Another street", heard=False)
    # At this rate two steps of Muon move no weight by 0.01. Networks that began anew, with another seed, would differ by far more.
    settings = [f"{part}.{name}" for part in TRAINED for name in ("batch=2", "learning_rate=1e-3")]
    if road == "weights":
        model = tmp_path / "second"
        options = ["--new-model", "tiny", "--weights", made.model, "--output", model, "--folder", tmp_path / "second-run", "--steps", 2]
        result = run("train", *map(str, (more, *options, "seed=1", "threads=1", "precision=float32", *settings)))
    else:
        model = copied.model
        result = run("train", str(copied.run), f"data={more}", "--steps", "4", *settings)
    assert "is ready" in result.stderr, result.output
    moved = moved_by(made.model, model)
    del moved["preview.safetensors"]  # which is fitted whole
    assert all(0 < distance < 0.03 for distance in moved.values()), moved
    old, new = (load_file(folder / "vae.safetensors") for folder in (made.model, model))
    changed = {name.partition(".")[0] for name in old if not torch.equal(old[name], new[name])}
    assert changed == {"restorer"}  # which only decodes, so the latents stay
    assert plan(copied.run, {}, folder=None).parts_to_train == []


@pytest.mark.parametrize("change", ["clip", "caption", "phase_share"])
def test_a_finished_model_is_not_ready_for_what_no_step_has_seen(change, made, footage, tmp_path):
    clips = shutil.copytree(footage, tmp_path / "clips")
    if change == "clip":
        write(clips / "new.mp4", real_frames("bikes", count=18), caption="Another street", heard=False)
    for caption in clips.glob("*.txt") if change == "caption" else ():
        caption.write_text("A corrected caption")
    user_settings = {"data": str(clips)} | ({"phase_share": 0.9} if change == "phase_share" else {})
    with pytest.raises(InvalidRequestError, match=r"adding complex\.steps=4"):
        plan(made.run, user_settings, folder=None)
    assert "complex" in plan(made.run, user_settings | {"complex": {"steps": 4}}, folder=None).parts_to_train


@pytest.mark.parametrize("has_audio", [False, True])
def test_a_clip_that_was_trained_is_not_measured_as_held_out(has_audio, made, tmp_path):
    clip = next(span.file for span in plan(made.run, {}, folder=None).footage.trained if span.has_audio == has_audio)
    for file in (clip, clip.with_suffix(".txt")):
        shutil.copy(file, tmp_path)
    with pytest.raises(InvalidRequestError, match="which the run has trained on"):
        plan(made.run, {"held_out": str(tmp_path)}, folder=None)


def test_a_run_that_has_lost_its_audio_asks_for_the_clips(made, footage, tmp_path):
    clips = shutil.copytree(footage, tmp_path / "clips", ignore=shutil.ignore_patterns("rabbit-*"))
    with pytest.raises(InvalidRequestError, match="no trained clip has any now; put such a clip back"):
        plan(made.run, {"data": str(clips)}, folder=None)


def test_a_run_knows_its_clips_by_their_content(made, footage, tmp_path):
    moved = shutil.copytree(footage, tmp_path / "moved")
    for ending in ("mp4", "txt"):
        (moved / f"street-1.{ending}").rename(moved / f"a.{ending}")
    assert plan(made.run, {"data": str(moved)}, folder=None).parts_to_train == []
