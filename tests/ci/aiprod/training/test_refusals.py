"""`aiprod train` refuses what cannot work, with the way out."""

import json
import sys
from pathlib import Path

import pytest
import torch

from aiprod.training.finetune.planner import make_recipe, plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod.training.finetune.run import claim_run, train_run
from aiprod_components.architectures import make_family
from aiprod_components.errors import AiprodError
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import SMALL, Quiet, planned, run_train


def test_what_learns_nothing_is_not_written(clips: Path, tmp_path: Path) -> None:
    settings = [
        "steps=2",
        "batch=1",
        "rank=2",
        "samples.count=0",
        "threads=1",
        f"size={json.dumps(SMALL)}",
        "--folder",
        str(tmp_path / "run"),
    ]
    zero = run_train(str(clips), "learning_rate=0", *settings)
    assert zero.exit_code == 2 and "learning_rate: Input should be greater than 0, got 0" in zero.stderr
    tiny = run_train(str(clips), "learning_rate=1e-12", *settings)
    assert tiny.exit_code == 2 and "the LoRA is zero" in tiny.stderr
    assert not list(tmp_path.rglob("*.safetensors"))


def test_clips_without_caption_are_not_left_out_in_silence(tmp_path: Path) -> None:
    write(tmp_path / "clips/a.mp4", moving(9), caption=None, heard=False)
    result = run_train(str(tmp_path / "clips"), "--plan")
    assert result.exit_code == 2
    assert (
        "1 of 1 clips have no caption, such as a.mp4; run `aiprod data caption`, give them one with --caption, or take them"
        in result.stderr
    )
    shown = run_train(str(tmp_path / "clips"), "--plan", "--caption", "a square", "rank=4")
    assert shown.exit_code == 0, shown.output
    assert "1 of 1; 64x64, 9 frames: 1" in shown.stdout and "a LoRA of rank 4 in attention, text, feed_forward" in shown.stdout


def test_the_config_of_another_trainer_is_not_taken_for_a_table(tmp_path):
    (config := tmp_path / "dataset.toml").write_text("[general]\nresolution = 512\n")
    assert "is a config" in run_train(str(config)).stderr


def test_two_commands_do_not_train_in_one_folder(clips: Path, tmp_path: Path) -> None:
    with claim_run(tmp_path / "run"):
        second = run_train(str(clips), "--folder", str(tmp_path / "run"), "steps=1", "samples.count=0")
    assert second.exit_code == 2 and f"another command trains in {tmp_path}/run" in second.stderr


@pytest.mark.parametrize(
    ("setting", "said"),
    [
        ("steps=[", "'steps=[' has no value"),
        ("--steps 0", "steps: Input should be greater"),
        ("--model hunyuanvideo", "choose --model from miniature, aiprod, ltx2, wan2.2-5b"),
        ("sound=true", "the option sound"),
        ("stored_as=bfloat16", "the option stored_as"),
        ("fetched=true", "the option offloaded"),
        ("size.num_frames=1", "raise size.num_frames"),
        ("divided=maybe", "divided: Input should be a valid boolean"),
        ("layers=[]", "layers is empty; choose from attention, text, "),
        ("size=64 size.width=64", "'size.width=64' sets a part of size"),
        ("precision=float12", "precision: Input should be 'float32' or 'bfloat16', got 'float12'"),
        ("device=gpu", "device=gpu is not a device"),
        ("device=0", "device=0 is not a device"),
        ("device=meta", "device=meta is not a device"),
        ("device=cuda:99", "for device=cuda:99; add device=cpu, or "),
        ("samples.pipeline=optical_flow", "samples.pipeline optical_flow makes no video"),
        ("samples.pipeline=draft", "samples.pipeline 'draft' is none of miniature"),
        ("samples.pipeline=distilled samples.steps=2", "leave samples.steps out"),
        ("samples.pipeline=ti2vid_two_stages size.height=48 size.width=48", "leave samples.pipeline out"),
    ],
)
def test_a_setting_that_cannot_work_is_refused_before_the_run(setting: str, said: str, clips: Path, tmp_path: Path) -> None:
    result = run_train(str(clips), "--plan", "--folder", str(tmp_path / "run"), *setting.split())
    assert result.exit_code == 2 and said in result.stderr


@pytest.fixture
def no_gpu(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda check_available=False: None)


@pytest.mark.usefixtures("no_gpu")
def test_a_gpu_that_is_not_there_is_refused_in_the_plan(clips: Path, tmp_path: Path) -> None:
    with pytest.raises(AiprodError, match="no GPU here for device=cuda") as caught:
        planned(clips, tmp_path, device="cuda")
    assert caught.value.field == "device"


@pytest.mark.usefixtures("no_gpu")
def test_a_run_is_planned_for_the_gpu_of_another_machine_and_not_begun_here(clips: Path, tmp_path: Path) -> None:
    run = planned(clips, tmp_path, device="cuda", memory=24)
    with pytest.raises(AiprodError, match="no GPU here for device=cuda"):
        train_run(run, watcher=Quiet())


@pytest.mark.usefixtures("no_gpu")
def test_a_run_that_was_begun_on_a_gpu_goes_on_without_one_only_when_told(clips: Path, tmp_path: Path) -> None:
    write_recipe(planned(clips, tmp_path).recipe.model_copy(update={"device": "cuda"}), tmp_path)
    with pytest.raises(AiprodError, match=r"no GPU.*device=cuda.*was begun.*device=cpu"):
        plan_run(tmp_path, {}, folder=None, watcher=Quiet())
    assert plan_run(tmp_path, {"device": "cpu"}, folder=None, watcher=Quiet()).recipe.device == "cpu"


def test_the_optimizer_in_8_bits_is_refused_in_the_plan_without_bitsandbytes(
    clips: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "bitsandbytes", None)
    with pytest.raises(AiprodError, match=r"optimizer=adamw8bit.*pip install bitsandbytes"):
        planned(clips, tmp_path, optimizer="adamw8bit")
    write_recipe(planned(clips, tmp_path).recipe.model_copy(update={"optimizer": "adamw8bit"}), tmp_path)
    with pytest.raises(AiprodError, match="pip install bitsandbytes`, or begin another run"):
        plan_run(tmp_path, {}, folder=None, watcher=Quiet())


def test_a_gpu_beyond_the_last_is_refused_with_their_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda check_available=False: torch.device("cuda"))
    monkeypatch.setattr(torch.accelerator, "device_count", lambda: 2)
    assert make_recipe({"data": "clips", "device": "cuda:1"}, make_family("miniature")).device == "cuda:1"
    with pytest.raises(AiprodError, match=r"2 GPUs.*device=cuda:2.*device=cuda$"):
        make_recipe({"data": "clips", "device": "cuda:2"}, make_family("miniature"))


def test_clips_without_the_reference_that_they_need_are_refused_by_that_reason(clips: Path, tmp_path: Path) -> None:
    with pytest.raises(AiprodError, match=r"0\.mp4 has no reference"):
        planned(clips, tmp_path, kind="control", reference={"control": "video"})


def test_motion_is_refused_as_a_control_since_single_frames_do_not_show_it(clips: Path, tmp_path: Path) -> None:
    with pytest.raises(AiprodError, match="control must be one of canny, detail, video"):
        planned(clips, tmp_path, kind="control", reference={"control": "flow"})
