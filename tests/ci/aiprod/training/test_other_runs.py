"""A command never hands out, replaces or takes the name of what another one has trained, and leaves the user's files alone."""

import json
import shutil
from pathlib import Path

import pytest

from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import QUICK, Quiet
from tests.support.commands import run

WISHES = QUICK | {"steps": 1, "batch": 1, "learning_rate": 0.1}
RUN = Path("runs/clips")


def plan(source="clips", folder=None, **user_settings):
    given = {name: wish for name, wish in (WISHES | user_settings).items() if wish is not None}
    return plan_run(Path(source), given, folder=folder, watcher=Quiet())


def go_on(folder=RUN, **user_settings):
    return plan_run(folder, user_settings, folder=None, watcher=Quiet())


def served():
    return make_family("miniature").lora("clips").path.read_bytes()


@pytest.fixture(scope="module")
def finished(clips, tmp_path_factory):
    """A project with clips, their finished run, and the data folder in which its LoRA is served."""
    folder = tmp_path_factory.mktemp("project")
    shutil.copytree(clips, folder / "clips")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        patch.setenv("AIPROD_DATA", "data")
        train_run(plan(), watcher=Quiet())
    return folder.rename(folder.with_name("moved"))


@pytest.fixture(autouse=True)
def project(finished, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(finished, tmp_path / "project"))
    monkeypatch.setenv("AIPROD_DATA", "data")


def test_a_repeated_command_finds_its_run_also_for_a_copy_of_the_clips():
    assert plan().has_ended and plan(shutil.copytree("clips", "copy/clips")).has_ended


@pytest.mark.parametrize("place", ["dogs/clips", "clips"])
def test_other_clips_of_the_same_name_do_not_go_on_with_a_run(place):
    for number in range(3):
        write(Path(place, f"{number}.mp4"), 255 - moving(9, colour=40 * number), caption="a dog", heard=False)
    with pytest.raises(InvalidRequestError, match="has learnt other clips"):
        plan(place, steps=9)
    assert len(go_on(data=place, steps=9).used) == 3


@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda: Path("clips/0.txt").write_text("a ring"), "0.mp4 is changed"),
        (lambda: Path("clips/0.mp4").unlink(), "0.mp4 is gone"),
        (lambda: write(Path("clips/new.mp4"), 255 - moving(9), heard=False), "new.mp4 is new"),
        (lambda: (file := RUN / "recipe.yaml").write_text(file.read_text().replace("seed: 0", "seed: 1")), "seed has changed"),
    ],
)
def test_a_finished_run_needs_more_steps_for_what_none_has_seen(change, said):
    change()
    for start in (plan, go_on):
        with pytest.raises(InvalidRequestError, match=f"{said}.*--steps"):
            start()
    assert plan(steps=9).recipe.steps == 9


@pytest.mark.parametrize(
    ("user_settings", "said"), [({"learning_rate": 0.2}, "learning_rate has changed"), ({"steps": None}, "without --steps")]
)
def test_a_finished_run_does_not_pass_for_one_with_other_settings(user_settings, said):
    with pytest.raises(InvalidRequestError, match=said):
        plan(**user_settings)


def test_a_command_for_a_lora_does_not_go_on_with_a_run_of_all_weights():
    (file := RUN / "recipe.yaml").write_text(file.read_text().replace("kind: lora", "kind: full").replace("muon", "adamw"))
    with pytest.raises(InvalidRequestError, match="kind full and not lora"):
        plan()


def test_a_name_stays_with_its_run_until_it_is_moved():
    first = served()
    trial = train_run(plan(folder=Path("trial"), seed=1), watcher=Quiet()).read_bytes()
    assert served() == first
    longer = train_run(plan(steps=2), watcher=Quiet()).read_bytes()
    assert served() == longer != first
    repeated = run("train", "trial", "--json")
    assert "trial --take-name" in repeated.stderr and not json.loads(repeated.stdout)["runs"][0]["served"]
    assert run("train", "trial", "--take-name").exit_code == 0
    train_run(go_on(), watcher=Quiet())
    assert served() == trial


@pytest.mark.parametrize("folder", ["runs/clips", "runs/clips/checkpoints", "runs/clips/checkpoints/000009"])
def test_a_folder_of_a_run_that_lacks_its_lora_does_not_give_the_served_one(folder):
    Path(folder).mkdir(parents=True, exist_ok=True)
    (RUN / "clips.safetensors").unlink()
    with pytest.raises(InvalidRequestError, match=f"'clips' is not in {folder}.*'clips@"):
        make_family("miniature", loras=folder).lora("clips")


def test_half_a_pair_in_a_checkpoint_gets_the_other_half_of_its_own_run():
    (step := RUN / "checkpoints/high_noise-000001").mkdir(parents=True)
    for file in (step / "clips_high_noise.safetensors", RUN / "clips_high_noise.safetensors", RUN / "clips_low_noise.safetensors"):
        shutil.copy(RUN / "clips.safetensors", file)
    family = make_family("miniature", loras=str(step))
    assert [family.lora_files[f"clips_{noise}_noise"].parent for noise in ("high", "low")] == [step, RUN]


def test_a_command_that_uses_nothing_of_its_folder_of_loras_does_not_take_the_served_one():
    Path("mine").mkdir()
    shutil.copy(RUN / "clips.safetensors", "mine/clisp.safetensors")
    small = ("--frames", "9", "--steps", "1", "--seed", "0", "--model", "miniature/ti2vid_one_stage", "-o", "made.mp4")
    command = ("generate", "a square", "--arg", "loras=mine", "--lora", "clips", *small)
    assert "which has clisp" in run(*command).stderr and not Path("made.mp4").exists()
    assert run(*command, "--lora", "clisp").exit_code == 0
    assert make_family("miniature", loras="mine").lora("clips")  # as a server has it


@pytest.mark.parametrize("name", ["data.jsonl", "log.jsonl", "report.html", "samples", "checkpoint.pt", "clips.safetensors"])
def test_a_run_does_not_begin_where_it_would_replace_a_file(name):
    Path(name).write_text("mine")
    with pytest.raises(InvalidRequestError, match=f"{name} was not written by this command"):
        plan(folder=Path())


def test_a_name_with_a_space_is_refused_in_words():
    with pytest.raises(InvalidRequestError, match="such as my-lora, got 'my lora'"):
        plan(name="my lora")


def test_a_contact_sheet_and_decoded_clips_replace_nothing_of_the_users():
    Path("seen").mkdir()
    mine = [Path("clips-sheet.png"), Path("seen/0001-0.mp4")]
    for file in mine:
        file.write_text("mine")
    assert "clips-2-sheet.png" in run("data", "check", "clips").stderr
    assert "is an input" in run("data", "check", "clips", "--sheet", "clips/0.mp4").stderr
    assert run("data", "cache", "clips/0.mp4", "--decode", "seen").exit_code == 0
    assert [file.read_text() for file in mine] == ["mine", "mine"] and Path("seen/0001-0-2.mp4").is_file()
