"""One case of parity and one of training for each architecture. `tests/ci` has every model, and the options."""

from dataclasses import replace

import pytest

from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2 import text_encoder
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.pipelines import parse_request
from testbed.references.ltx2_two_stages import TwoStages
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import QUICK, Quiet
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import distance
from tests.support.small_videos import run_steps
from tests.support.threads import torch_threads
from tests.support.tiny_models import make_folder, write_model

SIZE = {"num_frames": 9, "height": 64, "width": 64}
REQUEST = {"prompt": "a red ball", "seed": 7, **SIZE}
ROUNDING = 1e-4  # of float32, with sums in another order; the steps amplify it
WEIGHTS = {
    "miniature": lambda folder: None,
    "wan": lambda folder: str(write_model("wan-2.1", folder)),
    "ltx2": lambda folder: str(make_folder(folder, "2.3")),
}


@pytest.fixture(autouse=True)
def _one_thread():
    with torch_threads(1):
        yield


@pytest.fixture(autouse=True)
def _short_prompts(monkeypatch):
    monkeypatch.setattr(text_encoder, "MAX_TOKENS", 128)  # LTX-2 pads to 1024, and padding takes as long as words


def plan_of(family, **fields):
    return parse_request(REQUEST | fields, family=family).plan(family)


def test_wan_makes_the_frames_of_diffusers(tmp_path):
    served = Served(write_model("wan-2.1", tmp_path), reference=True)
    fields = {"num_inference_steps": 2, "guidance_scale": 3.0, "negative_prompt": "blurred"}
    assert served.make(**fields) == served.drawn(served.whole(), **fields)


def test_ltx2_makes_the_frames_of_diffusers(tmp_path):
    family = make_family("ltx2", weights=WEIGHTS["ltx2"](tmp_path), variant="distilled", precision="float32", reference=True)
    plan = plan_of(family, pipeline="distilled")
    made = run_plan(plan, stages=LocalStages(family, device=CPU))
    assert made.frames_digest == TwoStages(family, distilled=True).run(plan, REQUEST).frames_digest


def test_aiprod_draws_what_its_plain_networks_draw():
    def draft(**options):
        family = make_family("miniature", **options)
        plan = plan_of(family, num_inference_steps=2)
        return run_steps(replace(plan, steps=plan.steps[:2]), LocalStages(family, device=CPU))["draft"].video

    assert distance(draft(), draft(reference=True)) < ROUNDING


@pytest.mark.parametrize("model", WEIGHTS)
def test_a_lora_is_trained_and_changes_the_video(model, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    weights = WEIGHTS[model](tmp_path / "weights")
    write(tmp_path / "clips/a.mp4", moving(17), caption="a square", heard=False)
    user_settings = {"model": model, "weights": weights, "trigger": "zorb", "steps": 2, "batch": 1, "learning_rate": 0.01}
    if weights:
        user_settings["stored_as"] = "float32"  # most CPUs are slow in bfloat16
    side = 64 if model == "ltx2" else 32
    sides = {"height": side, "width": side}
    size = SIZE | sides | {"frame_rate": 16.0}
    run = plan_run(tmp_path / "clips", QUICK | user_settings | {"size": size}, folder=tmp_path / "run", watcher=Quiet())
    train_run(run, watcher=Quiet())

    family = make_family(model, weights=weights, precision="float32")
    stages = LocalStages(family, device=CPU)
    fields = {"pipeline": "native" if model == "wan" else "ti2vid_one_stage", "num_inference_steps": 2, "guidance_scale": 1.0, **sides}
    plain = run_plan(plan_of(family, **fields), stages=stages)
    changed = run_plan(plan_of(family, **fields, loras=[{"name": "zorb"}]), stages=stages)
    assert changed.frames_digest != plain.frames_digest
