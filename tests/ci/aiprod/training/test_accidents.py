"""A run goes on when its clips, its settings or its cache change between two starts, or during one."""

import json
import os
import shutil
import sys

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.training.engine.loop import read_log
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.pretrain.planner import record_run
from aiprod.training.pretrain.run import train_model
from aiprod_components.files import digests
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.new_models import STREET, TRAINED, Watching, plan, quick_wishes, real_frames, train, write_footage
from tests.support.aiprod.training.runs import Killed, Quiet, planned, run_train
from tests.support.commands import run
from tests.support.components.models.t5 import write_mt5


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture(scope="module")
def t5(tmp_path_factory):
    return write_mt5(tmp_path_factory.mktemp("mt5"))


def changes_in(folder):
    return [json.loads(line) for line in (folder / "changes.jsonl").read_text().splitlines()]


def test_a_lora_goes_on_with_other_clips_and_another_rate_and_records_them(clips, tmp_path):
    own, folder = shutil.copytree(clips, tmp_path / "clips"), tmp_path / "run"
    with pytest.raises(Killed):
        train_run(planned(own, folder, steps=4, learning_rate=0.1, save_every_seconds=0.001), watcher=Quiet(2))
    (own / "0.txt").write_text("a corrected square")
    (own / "1.mp4").unlink()
    write(own / "new.mp4", 255 - moving(9), caption="a new thing", heard=False)
    train_run(plan_run(folder, {"learning_rate": 0.01, "accumulation": 2}, folder=None, watcher=Quiet()), watcher=Quiet())
    (change,) = changes_in(folder)
    assert change["steps"] == {"zorb": 2}
    assert change["settings"] == {"learning_rate": [0.1, 0.01], "accumulation": [1, 2]}
    assert change["clips"] == {"new": ["new.mp4"], "gone": ["1.mp4"], "changed": ["0.mp4"]}
    (logged,) = read_log(folder / "log.jsonl")
    assert logged["resumed_from"] == 2 and logged["learning_rate"] < 0.01


@pytest.mark.parametrize("kind", ["cut off", pytest.param("not finite", marks=pytest.mark.slow)])
def test_a_cache_entry_that_is_damaged_during_a_run_is_made_again(kind, clips, tmp_path, monkeypatch):
    whole = train_run(planned(clips, tmp_path / "whole", steps=4), watcher=Quiet())
    with pytest.raises(Killed):
        train_run(planned(clips, tmp_path / "run", steps=4, save_every_seconds=0.001), watcher=Quiet(1))
    files, loss = list((tmp_path / "cache/aiprod/training/latents").iterdir()), FlowLoss.loss

    def damage_at_the_third_step(self, step):
        while step == 2 and files:
            if kind == "cut off":
                os.truncate(files.pop(), 100)
            else:
                save_file({"latents": load_file(files[-1])["latents"] * torch.nan}, files.pop())
        return loss(self, step)

    monkeypatch.setattr(FlowLoss, "loss", damage_at_the_third_step)
    result = run_train(str(tmp_path / "run"))
    assert "the cache entry for" in result.stderr and "resumes from step 2" in result.stderr, result.output
    assert (tmp_path / "run/zorb.safetensors").read_bytes() == whole.read_bytes()


def test_a_tracker_that_is_missing_does_not_stay_in_the_recipe(clips, tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "wandb", None)
    with pytest.raises(Killed):
        train_run(planned(clips, tmp_path / "run", steps=2, save_every_seconds=0.001), watcher=Quiet(1))
    assert "pip install wandb" in run_train(str(tmp_path / "run"), "report_to=[wandb]").stderr
    assert run_train(str(tmp_path / "run")).exit_code == 0


def test_a_later_start_hashes_only_the_clips_that_have_changed(clips, tmp_path, monkeypatch):
    own = shutil.copytree(clips, tmp_path / "clips")
    before = [clip.digest for clip in planned(own, tmp_path / "run").used]
    status = (own / "1.mp4").stat()
    write(own / "1.mp4", 255 - moving(9), caption=None, heard=False)
    os.utime(own / "1.mp4", ns=(status.st_atime_ns, status.st_mtime_ns))
    hashed, hash_file = [], digests._hash
    monkeypatch.setattr(digests, "_hash", lambda file, *more: hashed.append(file) or hash_file(file, *more))
    after = [clip.digest for clip in planned(own, tmp_path / "run").used]
    assert [file.name for file in hashed if file.parent == own] == ["1.mp4"]
    assert [one == other for one, other in zip(before, after, strict=True)] == [True, False, True]


def test_a_held_out_clip_is_never_trained_whatever_else_changes(t5, tmp_path):
    clips, folder = write_footage(tmp_path / "clips"), tmp_path / "run"
    first = plan(clips, quick_wishes(t5, tmp_path / "model"), folder=folder)
    (held_out,) = {span.file for span in first.footage.held_out}
    record_run(first)
    (folder / "vae").mkdir()
    torch.save({"step": 1}, folder / "vae/checkpoint.pt")

    def start():
        record_run(again := plan(folder, {}, folder=None))
        return {span.file for span in again.footage.trained}, {span.file for span in again.footage.held_out}

    street = real_frames("bikes")
    for number in range(4):
        write(clips / f"more-{number}.mp4", street[20 * number :][:18], caption=STREET, heard=False)
    assert start()[1] == {held_out}
    content = held_out.read_bytes()
    write(held_out, street[200:218], caption=None, heard=False)  # exported again
    assert start()[1] == {held_out}
    held_out.unlink()
    assert start()[1]
    (back := clips / "renamed.mp4").write_bytes(content)
    back.with_suffix(".txt").write_text(STREET)
    assert back not in start()[0]


@pytest.mark.slow
def test_a_new_model_outlasts_a_lost_clip_a_bad_batch_a_damaged_checkpoint_and_other_settings(t5, tmp_path, monkeypatch):
    clips, folder = write_footage(tmp_path / "clips"), tmp_path / "run"
    steps = {part: {"steps": 6 if part == "simple" else 1, "batch": 2} for part in TRAINED}
    user_settings = quick_wishes(t5, tmp_path / "model") | steps | {"save_every_seconds": 1e-9, "sound": False}
    train(clips, user_settings, folder=folder, parts=("vae",))
    loss = FlowObjective.loss

    def kill_at_the_fourth(self, step):
        if step == 3:
            raise Killed
        return loss(self, step)

    monkeypatch.setattr(FlowObjective, "loss", kill_at_the_fourth)
    with pytest.raises(Killed):
        train_model(started := plan(folder, {}, folder=None), watcher=Watching())
    lost = started.footage.trained[0].file
    os.truncate(folder / "simple/checkpoint.pt", 4096)
    for file in (folder / "cache").rglob("*.safetensors"):
        os.truncate(file, 0)

    def lose_a_clip_and_a_batch(self, step):
        lost.unlink(missing_ok=True)  # which the second stage has still to encode
        return {"loss": loss(self, step)["loss"] * (torch.nan if step == 4 else 1)}

    monkeypatch.setattr(FlowObjective, "loss", lose_a_clip_and_a_batch)
    monkeypatch.setattr("aiprod.training.pretrain.pixels.FRAME_CACHE_BYTES", 0)
    result = run("train", str(folder), "simple.learning_rate=1e-4", "simple.steps=7", "save_every_seconds=100")
    assert "is ready" in result.stderr, result.output
    for said in ("goes on from the checkpoint of step 2", "simple: step 5 is skipped", lost.name, "simple.steps changes from 6 to 7"):
        assert said in result.stderr
    assert changes_in(folder)[-1]["clips"] == {"gone": [lost.name]}
