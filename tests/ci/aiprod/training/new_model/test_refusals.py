"""A command discards no trained part, and replaces none of the user's files."""

import shutil

import pytest

from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.new_models import (
    plan,
    quick_wishes,
    train,
)
from tests.support.commands import refused, run


@pytest.mark.parametrize(
    ("user_settings", "field", "way_out"),
    [
        ({"steps": 1}, "vae.steps", "--part vae"),
        ({"refiner": {"learning_rate": 0.5}}, "refiner.learning_rate", "--part refiner"),
        ({"size": {"num_frames": 21}}, "size", "another --output"),
        ({"patch": 2}, "patch", "another --output"),
        ({"dimensions": {"width": 64}}, "dimensions", "another --output"),
        ({"sound": False}, "sound", "another --output"),
        ({"output": "second-model"}, "output", "another --folder"),
    ],
)
def test_other_settings_never_discard_a_trained_part_unasked(made, user_settings, field, way_out):
    with pytest.raises(InvalidRequestError, match=way_out) as caught:
        plan(made.run, user_settings, folder=None)
    assert caught.value.field == field


def test_a_run_follows_its_moved_model_but_writes_into_no_other_folder(copied, tmp_path):
    moved = copied.model.rename(tmp_path / "moved")
    assert plan(copied.run, {"output": str(moved)}, folder=None).parts_to_train == []
    (moved / "vae.safetensors").write_bytes(b"of another model")
    with pytest.raises(InvalidRequestError, match="is not empty"):
        plan(copied.run, {"output": str(moved)}, folder=None)


def test_a_copy_of_a_run_changes_the_finished_model_of_the_first_only_when_it_is_named(made, tmp_path):
    model, folder = (shutil.copytree(each, tmp_path / each.name) for each in (made.model, made.run))
    with pytest.raises(InvalidRequestError, match=r"is a copy of .* add --output"):
        plan(folder, {"complex": {"steps": 4}}, folder=None)
    for output in (made.model, model, tmp_path / "new"):
        assert plan(folder, {"output": str(output)}, folder=None).output == output


def test_a_trial_does_not_pass_for_the_model(made, footage):
    user_settings = {"new_model": "tiny", "output": str(made.model)}
    assert plan(footage, user_settings | {"steps": 2}, folder=made.run).parts_to_train == []
    with pytest.raises(InvalidRequestError, match="is a trial"):
        plan(footage, user_settings, folder=made.run)


def test_what_the_user_has_edited_or_added_stays_when_a_finished_run_is_repeated(copied):
    for file, old, new in (("README.md", "has not named one yet", "names CC BY"), ("model.json", '"title": "', '"title": "My ')):
        (copied.model / file).write_text((copied.model / file).read_text().replace(old, new))
    shutil.copy(copied.model / "loras/flow.safetensors", copied.model / "loras/canny.safetensors")
    added = (copied.model / "samples/mine.mp4", copied.run / "samples/mine.mp4", copied.run / "report.html")
    for file in added:
        file.write_text("mine")
    before = {file: file.read_bytes() for file in (*added, *copied.model.rglob("*.*"))}
    train(copied.run, {"prompts": []}, folder=None)
    assert {file: file.read_bytes() for file in before} == before
    assert (copied.run / "card/README.md").is_file() and (copied.run / "report-2.html").is_file()
    with pytest.raises(InvalidRequestError, match=r"canny\.safetensors has been edited"):
        plan(copied.run, {"canny": {"steps": 3}}, folder=None)


@pytest.mark.parametrize("name", ["cache", "text", "model", "samples", "vae"])
def test_a_run_does_not_begin_among_the_users_folders_of_its_own_names(name, footage, t5, tmp_path):
    (tmp_path / "project" / name).mkdir(parents=True)
    with pytest.raises(InvalidRequestError, match="name another folder"):
        plan(footage, quick_wishes(t5, tmp_path / "model"), folder=tmp_path / "project")


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--new-model", "huge"], "tiny, small, specified, got 'huge'"),
        (["--part", "raft"], "raft needs labels that footage lacks"),
        (["--part", "refinr"], "did you mean refiner?"),
        (["--part", "refiner"], "add --part refinement"),
        (["size.width=100"], "size.width must be a multiple of 32 from 64 on, got 100; nearest is 96"),
        (["vae.steps=0"], "vae.steps"),
        (["--trigger", "zorb"], "--trigger is not for a new model"),
        (["--anew"], "--anew needs the parts"),
        (["--weights", "{footage}"], "leave text_encoder out"),
        (["i3d=nowhere.pt"], "nowhere.pt is no file"),
        (["i3d={footage}/street-1.txt"], "is not the TorchScript of I3D"),
        (["--prompt", " "], "prompt"),
        (["--output", "{footage}"], "is not empty"),
        (["--folder", "{model}/run"], "has your captions"),
        (["--folder", "{model}/.."], "for itself"),
        (["text_encoder={footage}"], "text_encoder {footage} is no folder of a model"),
    ],
)
def test_a_wrong_command_is_refused_before_anything_is_written(words, said, footage, t5, tmp_path):
    places = {"footage": footage, "model": tmp_path / "model"}
    usual = ["--new-model", "tiny", "--output", str(tmp_path / "model"), "--folder", str(tmp_path / "run"), f"text_encoder={t5}"]
    result = run("train", str(footage), *usual, "size.height=64", "size.width=64", *(word.format(**places) for word in words))
    assert said.format(**places) in refused(result, code=result.exit_code or 2)
    assert not any(tmp_path.iterdir())
