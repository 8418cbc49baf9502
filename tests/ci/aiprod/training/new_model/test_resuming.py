"""A killed run resumes, and a part that begins anew is set aside."""

import shutil

import pytest
import torch

from aiprod.training.pretrain import sizes
from aiprod.training.pretrain.model_folder import ModelFolder, link_all
from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.planner import plan_model, record_run
from aiprod.training.pretrain.run import train_model
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.new_models import (
    TRAINED,
    Watching,
    plan,
    quick_wishes,
    train,
    weights_in,
)
from tests.support.aiprod.training.runs import Killed
from tests.support.aiprod.training.trained_model import NARROW
from tests.support.commands import run


@pytest.mark.parametrize("parts", [("compound",), pytest.param(tuple(TRAINED), marks=pytest.mark.slow)], ids=["once", "in every part"])
def test_a_killed_run_goes_on_to_the_same_weights(parts, made, few_sampling_steps, footage, t5, tmp_path):
    user_settings = quick_wishes(t5, tmp_path / "model") | {"dimensions": NARROW, "save_every_seconds": 1e-9}
    chosen = ("vae", "denoiser") if len(parts) == 1 else ()
    for part in parts:
        with pytest.raises(Killed):
            train(footage, user_settings, folder=tmp_path / "run", parts=chosen, watcher=Watching(kills=PARTS[part].title))
    train(tmp_path / "run", {}, folder=None, parts=chosen, watcher=(watcher := Watching()))
    assert f"{PARTS[parts[-1]].title} resumes from step 1 of 2" in watcher.said
    resumed = weights_in(tmp_path / "model")
    assert "denoiser.safetensors" in resumed
    assert resumed.items() <= weights_in(made.model).items()


def test_a_part_that_begins_anew_is_set_aside_and_the_model_stays_until_its_successor_is_whole(copied):
    before = weights_in(copied.model)
    result = run("train", str(copied.run), "--part", "upsampler", "--anew", "upsampler.learning_rate=0.01")
    assert "stays as it was, since its successor lacks refiner" in result.stderr, result.output
    assert weights_in(copied.model) == before
    for name in ("upsampler", "refiner"):
        assert (copied.run / f"set-aside/1/{name}/weights/{name}.safetensors").read_bytes() == before[f"{name}.safetensors"]
    assert plan(copied.run, {}, folder=None).parts_to_train == ["refiner"]


def test_an_unfinished_model_serves_until_each_network_has_a_successor_on_the_new_vae(few_sampling_steps, footage, t5, tmp_path):
    model, folder = tmp_path / "model", tmp_path / "run"
    train(footage, quick_wishes(t5, model) | {"dimensions": NARROW}, folder=folder, parts=("vae", "simple"))
    before = weights_in(model)
    result = run("train", str(folder), "--part", "vae", "--anew", "vae.learning_rate=0.01")
    assert "stays as it was, since its successor lacks simple" in result.stderr, result.output
    assert weights_in(model) == before
    train(folder, {}, folder=None, parts=("simple",))
    assert weights_in(model) == weights_in(folder / "model")
    assert weights_in(model)["vae.safetensors"] != before["vae.safetensors"]


def test_a_command_with_anew_that_is_repeated_after_a_crash_resumes(copied):
    def planned():
        return plan_model(copied.run, {"save_every_seconds": 1e-9}, parts=["vocoder"], folder=None, watcher=Watching(), anew=True)

    with pytest.raises(Killed):
        train_model(planned(), watcher=Watching(kills=PARTS["vocoder"].title))
    assert (planned().parts_to_train, planned().outdated) == (["vocoder"], [])


def test_steps_for_a_group_begin_no_part_anew(made):
    with pytest.raises(InvalidRequestError, match="add --part simple --anew"):
        plan(made.run, {"steps": 1}, folder=None, parts=["denoiser"])


def test_a_part_does_not_go_on_beneath_one_that_has_stopped_halfway(copied):
    (copied.run / "canny/result.json").unlink()
    torch.save({"step": 1}, copied.run / "canny/checkpoint.pt")
    with pytest.raises(InvalidRequestError, match="canny has stopped halfway"):
        plan(copied.run, {"steps": 9}, folder=None, parts=["complex"])


@pytest.mark.slow
def test_parts_that_were_set_aside_can_be_copied_back(copied):
    before = weights_in(copied.model)
    assert run("train", str(copied.run), "--part", "refiner", "refiner.learning_rate=0.01").exit_code == 0
    assert {name for name, _ in weights_in(copied.model).items() ^ before.items()} == {"refiner.safetensors"}
    shutil.rmtree(copied.run / "refiner")
    shutil.copytree(copied.run / "set-aside/1", copied.run, dirs_exist_ok=True)
    assert train(copied.run, {}, folder=None).parts_to_train == []
    assert weights_in(copied.model) == before


def test_what_a_killed_command_has_half_written_is_removed_and_in_no_runs_way(copied, footage, t5, tmp_path):
    places = (copied.model / "loras", copied.run / "model", tmp_path / "new")
    left = [place / ".model.json.0123abcd.partial" for place in places]
    for file in left:
        file.parent.mkdir(exist_ok=True)
        file.write_text("{")
    progress = plan(copied.run, {}, folder=None).progress
    link_all(progress.latest_weights(), progress.model)
    ModelFolder(copied.model, progress).install()
    assert list(tmp_path.rglob("*.partial")) == left[-1:]
    assert plan(footage, quick_wishes(t5, tmp_path / "new"), folder=tmp_path / "new-run").parts_to_train


def test_a_start_that_saved_nothing_binds_no_later_command(footage, t5, tmp_path):
    user_settings = quick_wishes(t5, tmp_path / "model")
    (folder := tmp_path / "run").mkdir()
    record_run(plan(footage, user_settings, folder=folder))
    del user_settings["steps"]
    assert plan(footage, user_settings, folder=folder).recipe.parts["vae"].steps == sizes.TINY.steps["vae"]
    with pytest.raises(InvalidRequestError, match="is not empty"):
        plan(footage, user_settings | {"output": str(footage)}, folder=folder)
