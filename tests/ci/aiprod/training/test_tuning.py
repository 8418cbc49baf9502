"""A LoRA is trained on clips of the user's own: the same after any crash, and never written when it is broken."""

import json
import math
import random
import re
import subprocess
import sys
import time
import weakref
from collections import Counter
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file

from aiprod.training.data.cache import Example
from aiprod.training.finetune import export
from aiprod.training.finetune.batches import Batches
from aiprod.training.finetune.flow import ClipErrors, FlowLoss
from aiprod.training.finetune.planner import make_recipe, plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod.training.finetune.run import train_run
from aiprod.training.finetune.samples import Sampler
from aiprod.training.finetune.served_names import register_loras
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod import training as backbone_training
from aiprod_components.calls import Denoise, Refine
from aiprod_components.errors import AiprodError
from aiprod_components.lora.files import read_lora
from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import QUICK, SMALL, Killed, Quiet, planned


@pytest.fixture(scope="module")
def trained(clips: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The LoRA of a run that nothing disturbed."""
    run = planned(clips, tmp_path_factory.mktemp("whole"))
    file = train_run(run, watcher=Quiet())
    register_loras(run.recipe, run.family, folder=run.folder, take_over_name=True)  # from the run of an earlier test
    return file


@pytest.mark.slow
def test_a_run_that_is_killed_five_times_ends_with_the_same_bytes(clips: Path, trained: Path, tmp_path: Path) -> None:
    run = planned(clips, tmp_path, save_every_seconds=0.1)  # sometimes the last steps were not saved
    for steps in random.Random(0).choices((1, 2), k=5):
        with pytest.raises(Killed):
            train_run(run, watcher=Quiet(steps))
        assert not (tmp_path / "zorb.safetensors").exists()
    run = plan_run(tmp_path, {}, folder=None, watcher=Quiet())  # `aiprod train runs/zorb`
    assert train_run(run, watcher=Quiet()).read_bytes() == trained.read_bytes()
    steps = [json.loads(line)["step"] for line in (tmp_path / "log.jsonl").read_text().splitlines()]
    assert steps == sorted(set(steps))


def test_the_file_is_one_for_comfyui_diffusers_and_aiprod(trained: Path) -> None:
    with safe_open(trained, "pt") as file:
        names = list(file.keys())
        assert names and all(name.startswith("diffusion_model.") and name.endswith((".lora_A.weight", ".lora_B.weight")) for name in names)
    described = replace(make_family("miniature"), lora_folder=trained.parent).lora("zorb")
    assert (described.fault, described.component, described.control) == (None, "denoiser", None)


def test_a_finished_lora_is_served_without_a_copy_or_a_restart(trained: Path) -> None:
    family = make_family("miniature")  # made before or after, it looks again at each request
    request = parse_request({"prompt": "a zorb", "loras": [{"name": "zorb", "scale": 0.5}]}, family=family)
    drafting, refining = (step.call for step in request.plan(family).steps if isinstance(step.call, Denoise | Refine))
    (use,) = drafting.loras
    assert refining.loras == drafting.loras  # or stage 2 would draw what it knows
    assert use.name.startswith("zorb@") and family.lora(use.name).path.read_bytes() == trained.read_bytes()


def test_a_name_that_the_weights_have_for_a_lora_of_theirs_is_refused(clips: Path, tmp_path: Path) -> None:
    with pytest.raises(AiprodError, match=r"LoRA named canny.*name=ANOTHER"):
        planned(clips, tmp_path, trigger="canny")


def test_each_caption_has_the_trigger_word(trained: Path) -> None:
    rows = [json.loads(line) for line in (trained.parent / "data.jsonl").read_text().splitlines()]
    assert [row["caption"] for row in rows] == [f"zorb, a square, take {number}" for number in range(3)]


def test_another_rank_does_not_go_on_with_a_run(clips: Path, trained: Path) -> None:
    with pytest.raises(AiprodError, match="rank 2 and not 4"):
        planned(clips, trained.parent, rank=4)


def test_sharded_and_offloaded_are_known_by_their_other_names(clips: Path, tmp_path: Path) -> None:
    write_recipe(planned(clips, tmp_path, sharded=True).recipe, tmp_path)
    file = tmp_path / "recipe.yaml"
    file.write_text(file.read_text().replace("sharded:", "divided:").replace("offloaded:", "fetched:"))
    assert planned(clips, tmp_path).recipe.sharded
    assert not planned(clips, tmp_path, divided=False).recipe.sharded


def test_a_model_without_training_hooks_is_refused() -> None:
    family = make_family("far", url="http://127.0.0.1:9/v1", engine="vllm-omni", model="wan")
    with pytest.raises(AiprodError, match=r"far.*not trained.*miniature, aiprod, ltx2"):
        make_recipe({"data": "clips"}, family)


@pytest.mark.slow
def test_a_run_that_was_begun_before_words_had_factors_goes_on(clips: Path, trained: Path, tmp_path: Path) -> None:
    with pytest.raises(Killed):
        train_run(planned(clips, tmp_path, preservation={"word_factors": False}, save_every_seconds=0.001), watcher=Quiet(1))
    for file, later in (("recipe.yaml", r"  word_factors: false\n"), ("data.jsonl", r', "reference": null, "mask": null')):
        text, found = re.subn(later, "", (tmp_path / file).read_text())
        assert found
        (tmp_path / file).write_text(text)
    factors = read_lora(train_run(plan_run(tmp_path, {}, folder=None, watcher=Quiet()), watcher=Quiet())).factors
    assert "text" not in factors and read_lora(trained).factors.keys() == {*factors, "text"}


@pytest.mark.slow
def test_a_run_goes_on_with_its_clips_in_another_order_and_records_other_masks(clips: Path, tmp_path: Path) -> None:
    table, mask = clips.parent / "rows.csv", write(tmp_path / "mask.mp4", moving(9), caption=None, heard=False)
    rows = [f"{clips}/0.mp4,a square,{mask}", f"{clips}/1.mp4,a ball,"]
    table.write_text("\n".join(["video,caption,mask", *rows]))
    with pytest.raises(Killed):
        train_run(planned(table, tmp_path / "run", save_every_seconds=0.001), watcher=Quiet(1))
    planned(table, tmp_path / "run")  # goes on
    table.write_text("\n".join(["video,caption,mask", *reversed(rows)]))
    assert [clip.row.video.name for clip in planned(table, tmp_path / "run").used] == ["0.mp4", "1.mp4"]
    table.write_text("\n".join(["video,caption,mask", *rows]))
    write(mask, 255 - moving(9), caption=None, heard=False)
    train_run(planned(table, tmp_path / "run"), watcher=Quiet())
    (changed,) = json.loads((tmp_path / "run/changes.jsonl").read_text())["clips"]["changed"]
    assert changed.endswith("0.mp4")


def test_an_infinite_gradient_stops_the_run(clips: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compute = FlowLoss.errors

    def explode(self: FlowLoss, step: int) -> ClipErrors:
        errors = compute(self, step)
        errors.each.register_hook(lambda gradient: gradient * math.inf)
        return errors

    monkeypatch.setattr(FlowLoss, "errors", explode)
    with pytest.raises(AiprodError, match=r"gradient is not finite.* \d\.mp4, \d\.mp4.*learning_rate"):
        train_run(planned(clips, tmp_path), watcher=Quiet())
    assert not list(tmp_path.rglob("*.safetensors"))


@pytest.mark.slow
def test_samples_are_made_before_the_first_step_and_along_the_way(clips: Path, tmp_path: Path) -> None:
    run = planned(clips, tmp_path, steps=2, batch=1, samples={"count": 1, "every": 1})
    with pytest.raises(Killed):
        train_run(run, watcher=Quiet(1))
    assert [file.parent.name for file in (tmp_path / "samples").rglob("*.mp4")] == ["without"]
    train_run(run, watcher=Quiet())
    made = {file.parent.name: decode_video(file.read_bytes()) for file in (tmp_path / "samples").rglob("*.mp4")}
    assert made.keys() == {"without", "000001", "000002"}
    assert (made["without"].float() - made["000002"].float()).abs().mean() < 60  # from the same seed, so it is the same scene
    page = (tmp_path / "report.html").read_text()
    assert "zorb, a square, take 0" in page and page.count("<video") == 3


@pytest.mark.slow
def test_samples_hold_one_stage_at_a_time_and_none_afterwards(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    alive, beside = weakref.WeakSet[Any](), list[int]()

    def make(*arguments: Any, **named: Any) -> Any:
        beside.append(len(alive))
        alive.add(stage := make_stage(*arguments, **named))
        stage.itself = stage  # as the hooks of float8 hold a network
        return stage

    monkeypatch.setattr("aiprod.training.finetune.samples.make_stage", make)
    family = make_family("miniature")
    recipe = make_recipe({"data": "clips", "samples": {"count": 1, "pipeline": "distilled"}}, family)
    Sampler(recipe, family, [Example("", "a ball", VideoShape(1, 64, 64, 16.0), Path())], folder=tmp_path).make(0, None)
    assert len(beside) > 2 and not any(beside) and not alive


def test_one_sample_is_of_the_largest_bucket(tmp_path: Path) -> None:
    family = make_family("miniature")
    examples = [Example("", f"{frames} frames", VideoShape(frames, 32, 32, 16.0), Path()) for frames in (9, 33, 17, 9)]
    assert Sampler(make_recipe({"data": "clips"}, family), family, examples, folder=tmp_path).prompts == ("33 frames", "17 frames")


def test_figures_go_to_the_trackers_that_are_named(clips: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = list[tuple[int, dict[str, float]]]()
    library = ModuleType("trackio")  # a stand-in with its two functions
    library.init = lambda **_: None  # type: ignore[attr-defined]
    library.log = lambda figures, step: seen.append((step, figures))  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, "trackio", library)
    train_run(planned(clips, tmp_path, steps=1, batch=1, learning_rate=0.1, report_to=["trackio"]), watcher=Quiet())
    ((step, figures),) = seen
    assert step == 1 and figures.keys() == {"loss", "gradient_norm", "learning_rate", "seconds"}
    monkeypatch.setitem(sys.modules, "wandb", None)
    with pytest.raises(AiprodError, match=r"report_to.*pip install wandb"):
        train_run(planned(clips, tmp_path / "other", report_to=["wandb"]), watcher=Quiet())


@pytest.mark.slow
def test_a_killed_process_leaves_what_the_next_one_needs(clips: Path, trained: Path, tmp_path: Path) -> None:
    settings = [f"{name}={json.dumps(value)}" for name, value in (QUICK | {"save_every_seconds": 0.001}).items()]
    command = [sys.executable, "-c", "from aiprod.cli.main import app; app()", "train", str(clips), "--trigger", "zorb"]
    for wanted in sorted(random.Random(0).sample(range(1, QUICK["steps"]), 5)):
        process = subprocess.Popen([*command, "--folder", str(tmp_path), *settings])
        while process.poll() is None and saved_step(tmp_path) < wanted:
            time.sleep(0.01)
        process.kill()
        process.wait()
    subprocess.run([*command, "--folder", str(tmp_path), *settings], check=True)
    assert (tmp_path / "zorb.safetensors").read_bytes() == trained.read_bytes()


def saved_step(folder: Path) -> int:
    return torch.load(folder / "checkpoint.pt")["step"] if (folder / "checkpoint.pt").is_file() else 0


@pytest.mark.parametrize(
    ("user_settings", "name"),
    [({"data": "My clips (1)/"}, "My-clips-1"), ({"data": "a", "trigger": "two words"}, "two-words")],
)
def test_folders_and_triggers_with_spaces_name_a_lora(user_settings: dict[str, Any], name: str) -> None:
    assert make_recipe(user_settings, make_family("miniature")).name == name


@pytest.mark.slow
def test_a_lora_learns_to_follow_a_smaller_reference(clips: Path, tmp_path: Path) -> None:
    size = SMALL | {"height": 64, "width": 64}
    reference = {"control": "canny", "downscale": 2}
    run = planned(clips, tmp_path, kind="control", reference=reference, size=size, steps=2, batch=1)
    file = train_run(run, watcher=Quiet())
    with safe_open(file, "pt") as opened:
        assert opened.metadata() == {
            "component": "denoiser",
            "control": "canny",
            "downscale": "2",
            "family": "miniature",
            "reference_downscale_factor": "2",
        }
    described = replace(make_family("miniature"), lora_folder=tmp_path).lora("zorb")
    assert (described.control, described.downscale) == ("canny", 2)


def test_all_weights_can_be_trained(clips: Path, tmp_path: Path) -> None:
    folder = train_run(planned(clips, tmp_path, kind="full", steps=1, batch=1), watcher=Quiet())
    before, after = (load_file(place / "denoiser.safetensors") for place in (make_family("miniature").folder_of("denoiser"), folder))
    assert before.keys() == after.keys() and any(not torch.equal(before[name], after[name]) for name in before)


def test_a_run_that_is_killed_while_it_writes_its_weights_has_not_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    family, save = make_family("miniature"), backbone_training.save_model

    def be_killed(network: Any, path: Path, **options: Any) -> None:
        save(network, path, **options)
        raise Killed

    monkeypatch.setattr(backbone_training, "save_model", be_killed)
    with pytest.raises(Killed):
        export.export_weights(family.load("denoiser"), tmp_path, family=family)
    assert not family.file_of("denoiser", tmp_path).exists()
    monkeypatch.undo()
    export.export_weights(family.load("denoiser"), tmp_path, family=family)
    assert sorted(file.name for file in tmp_path.iterdir()) == ["denoiser.json", "denoiser.safetensors"]


def test_one_side_of_the_size_can_be_chosen_alone() -> None:
    usual, shorter = (
        make_recipe({"data": "clips"} | user_settings, make_family("miniature")).size for user_settings in ({}, {"size": {"num_frames": 9}})
    )
    assert shorter == usual.model_copy(update={"num_frames": 9}) != usual


def test_all_clips_are_seen_equally_often_whatever_their_sizes() -> None:
    sizes = [VideoShape(9, 32, 32, 16.0)] * 5 + [VideoShape(17, 32, 32, 16.0)] * 3
    examples = [Example(str(number), "", size, Path()) for number, size in enumerate(sizes)]
    batches = Batches(examples, size=2, steps=400, seed=0)
    drawn = [batches.at(step) for step in range(400)]
    assert all(len({example.video for example in batch}) == 1 and len(batch) == 2 for batch in drawn)
    seen = Counter(example.name for batch in drawn for example in batch)
    assert len(seen) == 8 and max(seen.values()) < 1.3 * min(seen.values())
