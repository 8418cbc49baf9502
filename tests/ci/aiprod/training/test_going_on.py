"""A finished run goes on with more steps or as the beginning of another, and its plan tells the truth."""

import json
import re
import subprocess
import sys

import pytest
import torch
from safetensors.torch import load_file

from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod.training.finetune.run import train_run
from aiprod_components.errors import AiprodError
from tests.support.aiprod.training.runs import Killed, Quiet, planned, run_train
from tests.support.components.architectures.diffusers.wan_runs import write_clips

SHORT = {"steps": 2, "batch": 1, "learning_rate": 1e-2, "preservation": {"prompts": ["a ball"]}}


def test_a_finished_run_goes_on_with_more_steps_and_keeps_its_first_lora(clips, tmp_path):
    first = train_run(planned(clips, tmp_path, **SHORT), watcher=Quiet()).read_bytes()
    with pytest.raises(AiprodError, match="2 steps, and steps is 1"):
        plan_run(tmp_path, {"steps": 1}, folder=None, watcher=Quiet())
    with pytest.raises(Killed):
        train_run(planned(clips, tmp_path, **SHORT | {"steps": 4}), watcher=Quiet(1))  # the same command, with more
    assert not (tmp_path / "zorb.safetensors").exists() and (tmp_path / "checkpoints/000002/zorb.safetensors").read_bytes() == first
    assert "training resumes from step 2 of 5" in run_train(str(tmp_path), "steps=5").stderr
    assert (tmp_path / "zorb.safetensors").read_bytes() != first
    logged = [json.loads(line) for line in (tmp_path / "log.jsonl").read_text().splitlines()]
    assert [(each["step"], each.get("resumed_from")) for each in logged] == [(2, None), (5, 2)]


@pytest.mark.parametrize(("samples", "every"), [({}, 750), ({"every": 7}, 7)])
def test_a_trial_that_gets_many_more_steps_spreads_its_samples_over_them(samples, every, clips, tmp_path):
    write_recipe(planned(clips, tmp_path, steps=20, samples=samples).recipe, tmp_path)
    assert plan_run(tmp_path, {"steps": 3000}, folder=None, watcher=Quiet()).recipe.samples.every == every
    assert planned(clips, tmp_path, steps=3000, samples=samples).recipe.samples.every == every


@pytest.mark.slow
def test_a_run_begins_with_the_lora_of_another_and_with_its_word(clips, tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))  # in which no other run has the name
    first = train_run(planned(clips, tmp_path / "first", **SHORT), watcher=Quiet())
    again = planned(clips, tmp_path / "again", **SHORT | {"from_lora": "zorb", "learning_rate": 1e-12})
    torch.testing.assert_close(load_file(train_run(again, watcher=Quiet())), load_file(first))
    with pytest.raises(AiprodError, match="from_lora changes text"):
        planned(clips, tmp_path / "other", trigger=None, from_lora=str(first))


def test_the_plan_of_a_small_run_has_no_zeros_and_no_warning(clips, tmp_path):
    result = run_train(str(clips), "--plan", "--folder", str(tmp_path), "steps=3", "batch=1")
    assert re.search(r"about [1-9]\d* MB on .*about [1-9]\d* s,", result.stdout, re.DOTALL)
    assert "3 with 1 clip, so each is seen about 1 time\n" in re.sub(" +\n", "\n", result.stdout) and "warning" not in result.stderr


def test_the_plan_warns_that_the_miniature_cannot_learn_real_footage(tmp_path):
    clips = write_clips(tmp_path / "street", [0], frames=9)
    said = run_train(str(clips), "--plan", "--folder", str(tmp_path / "run")).stderr
    assert "cannot learn other footage" in said and f"aiprod train {clips} --model wan2.2-5b" in said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("CLIPS steps=1 batch=1 learning_rate=0.1 samples.count=1", "is ready"),
        ("CLIPS --model wan2.2-5b", "install it with"),
        ("CLIPS --workers 2", "-m pip install 'aiprod[train]'"),
        ("aiprod/training/recipes/reward.yaml --output CLIPS", "-m pip install 'aiprod[train]'"),
    ],
)
def test_without_any_extra_training_works_or_names_the_extra(words, said, clips, tmp_path, monkeypatch):
    absent = ("torchmetrics", "pandas", "pyarrow", "diffusers", "accelerate", "peft", "ftfy")
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.modules.update(dict.fromkeys({absent}))")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    command = [sys.executable, "-c", "from aiprod.cli.main import app; app()", "train", *words.replace("CLIPS", str(clips)).split()]
    ended = subprocess.run([*command, "--folder", str(tmp_path / "run")], capture_output=True, text=True, check=False)
    assert said in ended.stderr and "Traceback" not in ended.stderr
