"""Processes that train together come to what one would alone."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file

from aiprod.training.engine.loop import read_log
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import make_family
from aiprod_components.families.training import Placement
from tests.support.aiprod.training.line import not_finite, train_line, unreadable
from tests.support.aiprod.training.ranks import losses, on_ranks, train_together
from tests.support.aiprod.training.runs import QUICK, Quiet

FULL = {"kind": "full", "learning_rate": 1e-4, "steps": 3, "save_every_seconds": 1e-6}


@pytest.mark.parametrize(
    "user_settings",
    [
        pytest.param({"steps": 3}, id="lora"),
        pytest.param({"sharded": True, "steps": 2}, id="lora-on-sharded-weights", marks=pytest.mark.slow),
        pytest.param(FULL | {"sharded": True}, id="sharded-weights", marks=pytest.mark.slow),
        pytest.param(FULL | {"offloaded": True, "accumulation": 2}, id="offloaded-optimizer", marks=pytest.mark.slow),
        pytest.param({"steps": 50}, id="50-steps", marks=pytest.mark.slow),
    ],
)
def test_two_ranks_do_what_one_process_does_with_all_clips_of_a_step(user_settings: dict[str, Any], clips: Path, tmp_path: Path) -> None:
    alone, together = (
        plan_run(clips, QUICK | {"trigger": "zorb", "batch": 3} | user_settings, folder=tmp_path / name, watcher=Quiet())
        for name in ("one", "two")
    )
    result = train_run(alone, watcher=Quiet())
    if (
        together.recipe.kind == "full" and together.recipe.sharded
    ):  # each step begins at the shards of the one before, and one process takes the last
        for step in (1, 2):
            train_together(together, meeting=tmp_path / f"meeting-{step}", steps=1)
        assert sorted(folder.name for folder in together.folder.glob("shards-*")) == ["shards-000001", "shards-000002"]
        assert (together.folder / "checkpoint.pt").stat().st_size < 1e6
        train_run(together, watcher=Quiet())
        ours, theirs = (torch.load(run.folder / "checkpoint.pt") for run in (alone, together))
        torch.testing.assert_close(theirs["optimizer"]["state"], ours["optimizer"]["state"], rtol=1e-2, atol=1e-5)
    else:
        train_together(together, meeting=tmp_path / "meeting")
        assert losses(tmp_path / "two") == pytest.approx(losses(tmp_path / "one"), rel=1e-4)
    file = "denoiser.safetensors" if result.is_dir() else result.name
    ours, theirs = (load_file(tmp_path / name / file) for name in ("one", "two"))
    assert ours.keys() == theirs.keys()
    # The sums of gradients are rounded in another order, and files are in float16.
    for name in ours:
        torch.testing.assert_close(theirs[name].float(), ours[name].float(), rtol=2e-2, atol=2e-3)


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({"accumulation": 3, "faults": {4: unreadable, 9: not_finite}, "offloaded": True}, id="faults-on-one-rank"),
        pytest.param({"accumulation": 1}, id="a-rank-without-a-batch", marks=pytest.mark.slow),
    ],
)
def test_two_ranks_that_divide_the_batches_of_a_step_do_what_one_process_does(settings, tmp_path):
    train_line(tmp_path / "one", steps=12, **settings)
    on_ranks(partial(train_line, tmp_path / "two", steps=12, **settings), meeting=tmp_path / "meeting")
    # Gradients are added in another order.
    torch.testing.assert_close(*(torch.load(tmp_path / name / "weights.pt") for name in ("two", "one")), rtol=0, atol=1e-4)
    alone, together = ([record.get("clips") for record in read_log(tmp_path / name / "log.jsonl")] for name in ("one", "two"))
    assert together == alone


@pytest.mark.parametrize(("sharded", "place"), [(False, "meta"), (True, "cpu")])
def test_weights_that_will_be_sharded_are_not_moved_to_the_device_whole(sharded: bool, place: str):
    family = make_family("miniature")
    network = hooks_of(family).network(family, Placement(torch.device("meta"), sharded=sharded))
    assert {weight.device.type for weight in network.module.parameters()} == {place}
