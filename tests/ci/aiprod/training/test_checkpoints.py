"""The training loop outlasts damaged checkpoints, bad batches and a full disk, and a hang is reported."""

import os
import shutil
import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
import torch

from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.engine.disk import full_disk_errors
from aiprod.training.engine.loop import Observer, read_log
from aiprod.training.supervision import HangReporter
from aiprod_components.errors import CheckpointError, NumericalError, StorageFullError
from tests.support.aiprod.training.line import Line, not_finite, train_sharded, unreadable
from tests.support.aiprod.training.ranks import on_ranks
from tests.support.aiprod.training.runs import Killed

EVERY_STEP = {"checkpoint_every_seconds": 1e-9}


def kill(loss):
    raise Killed


def train(line, folder):
    """Train to the end, and return the warnings."""
    warnings = []
    line.train(folder, observer=Observer(warn=warnings.append))
    return warnings


@pytest.fixture
def stopped(tmp_path):
    """A run of 12 steps that was killed after 8."""
    with pytest.raises(Killed):
        Line(12, faults={8: kill}, **EVERY_STEP).train(tmp_path / "run")
    return tmp_path / "run"


def zero_the_weights(file):
    """Overwrite one tensor, and leave the file's length and structure."""
    weights = torch.load(file)["trained"]["2.weight"].numpy().tobytes()
    file.write_bytes(file.read_bytes().replace(weights, bytes(len(weights))))


@pytest.mark.parametrize("damage", [lambda file: os.truncate(file, 0), lambda file: os.truncate(file, 4096), zero_the_weights])
def test_a_run_falls_back_from_damaged_checkpoints_and_ends_with_the_same_weights(damage, stopped, tmp_path):
    assert sorted(file.name for file in stopped.glob("*.pt")) == ["checkpoint-000006.pt", "checkpoint-000007.pt", "checkpoint.pt"]
    for name in ("checkpoint.pt", "checkpoint-000007.pt"):
        damage(stopped / name)
    with (stopped / "log.jsonl").open("ab") as log:
        log.write(bytes(40) + b"\n")
    whole, resumed = Line(12), Line(12)
    whole.train(tmp_path / "whole")
    assert train(resumed, stopped)[0] == f"{stopped}/checkpoint.pt is damaged; the run goes on from the checkpoint of step 6"
    assert torch.equal(resumed.weights(), whole.weights())


def test_a_run_does_not_begin_anew_unasked_when_all_checkpoints_are_damaged(stopped):
    for file in stopped.glob("*.pt"):
        os.truncate(file, 100)
    with pytest.raises(CheckpointError, match=r"all checkpoints .* are damaged .* restore one"):
        Line(12).train(stopped)
    assert len(list(stopped.glob("*.pt"))) == 3


def flip_a_bit(file):
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)


def test_a_run_falls_back_from_a_shard_that_is_changed_cut_or_missing(tmp_path):
    on_ranks(partial(train_sharded, tmp_path / "run", steps=3), meeting=tmp_path / "meeting")
    assert saved_step(tmp_path / "run") == 3
    names = [file.name for file in (tmp_path / "run/shards-000003").iterdir()]
    assert len(names) > 2
    for name in names:
        for number, damage in enumerate((flip_a_bit, lambda file: os.truncate(file, 100), Path.unlink)):
            copy = shutil.copytree(tmp_path / "run", tmp_path / f"{name}-{number}")
            damage(copy / "shards-000003" / name)
            assert saved_step(copy) == 2, (name, damage)


def test_a_full_disk_is_named_and_leaves_the_last_checkpoint(stopped, monkeypatch):
    save = torch.save
    with monkeypatch.context() as patch, Path("/dev/full").open("wb", buffering=0) as full:
        patch.setattr(torch, "save", lambda state, stream: save(state, full))
        with pytest.raises(StorageFullError, match="the disk is full"), full_disk_errors(stopped):
            Line(12, **EVERY_STEP).train(stopped)
    assert not list(stopped.glob(".*.partial"))
    Line(12).train(stopped)
    assert read_log(stopped / "log.jsonl")[0]["resumed_from"] == 8


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        (not_finite, "its loss is not finite; its clips are clip-5.mp4, in-all.mp4"),
        (lambda loss: loss + (loss - loss).sqrt(), "its gradient is not finite; its clips are clip-4.mp4, in-all.mp4, clip-5.mp4"),
        (unreadable, "torn.mp4 is damaged; its clips are torn.mp4"),
    ],
)
def test_a_bad_batch_changes_no_weight_and_is_named(fault, said, tmp_path):
    line, seen, warnings = Line(4, accumulation=2, faults={5: fault}), [], []
    line.train(tmp_path, watch=lambda step: seen.append(line.model[0].weight.clone()), observer=Observer(warn=warnings.append))
    assert warnings == [f"step 3 is skipped, since {said}"]
    assert torch.equal(seen[2], seen[1]) and not torch.equal(seen[3], seen[2]) and line.weights().isfinite().all()
    assert [record["step"] for record in read_log(tmp_path / "log.jsonl") if "skipped" in record] == [3]


def test_a_run_outlasts_a_bad_batch_in_every_ten(tmp_path):
    assert len(train(Line(250, faults=dict.fromkeys(range(0, 250, 10), not_finite)), tmp_path)) == 25


@pytest.mark.parametrize(("steps", "skipped"), [(1, 1), (3, 2), (1000, 21)])
def test_bad_batches_that_recur_stop_a_run_by_their_most_frequent_clip(steps, skipped, tmp_path):
    with pytest.raises(NumericalError, match=f"^{skipped} of the steps .* first, are {'in-all' if skipped > 1 else 'clip-0'}"):
        Line(steps, faults=dict.fromkeys(range(0, steps, 2), not_finite)).train(tmp_path)


def test_a_count_that_stands_still_is_reported():
    class Hearing:
        said = []  # noqa: RUF012
        has_heard = threading.Event()

        def warn(self, text):
            self.said.append(text)
            self.has_heard.set()

        @contextmanager
        def progress_bar(self, what, total):
            yield lambda done: None

    with HangReporter(Hearing(), silent_seconds=0.5).progress_bar("the VAE", 10) as watch:
        watch(3)
        assert Hearing.has_heard.wait(60)
    assert "the VAE has stood at 3 of 10" in Hearing.said[0]
