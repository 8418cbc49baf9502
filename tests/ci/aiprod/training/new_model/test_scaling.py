"""Every part trains on several ranks, and at the specified widths."""

import json
from dataclasses import replace
from functools import partial

import pytest

from aiprod.training.pretrain import sizes
from aiprod.training.pretrain.planner import plan_model
from aiprod.training.pretrain.run import training_of
from tests.support.aiprod.training.new_models import (
    SIZE,
    TRAINED,
    Watching,
    quick_wishes,
    train,
)
from tests.support.aiprod.training.ranks import on_ranks


@pytest.mark.slow
def test_two_ranks_train_every_part_as_one_process_does(footage, t5, tmp_path):
    def planned(name):
        user_settings = quick_wishes(t5, tmp_path / name) | {part: {"batch": 2, "learning_rate": 1e-3} for part in TRAINED}
        made = plan_model(footage, user_settings, parts=(), folder=tmp_path / f"{name}-run", watcher=Watching(), workers=2)
        made.folder.mkdir()
        training_of(made).begin(Watching())
        return training_of(made)

    planned("one").train_parts(Watching())
    on_ranks(partial(planned("two").train_parts, Watching()), meeting=tmp_path / "meeting")
    assert (tmp_path / "two/README.md").is_file()
    for part in TRAINED:
        alone, together = (json.loads((tmp_path / name / part / "result.json").read_text()) for name in ("one-run", "two-run"))
        assert together["held_out"] == pytest.approx(alone["held_out"], rel=1e-3), part  # gradients are added in another order


@pytest.mark.slow
def test_every_part_takes_steps_at_the_specified_widths_and_256_channels(footage, t5, tmp_path, monkeypatch):
    """Only the number of blocks is smaller."""
    whole = sizes.SPECIFIED
    stream = replace(whole.sound_stream, sound=replace(whole.sound_stream.sound, attention_blocks=2))
    shallow = replace(whole, backbone=replace(whole.backbone, attention_blocks=2, convolution_blocks=1), sound_stream=stream)
    monkeypatch.setitem(sizes.SIZES, "specified", shallow)
    user_settings = quick_wishes(t5, tmp_path / "model") | {"new_model": "specified", "size": SIZE | {"frame_rate": 16}}
    user_settings |= {"checkpointing": True, "offloaded": True} | {part: {"batch": 2, "at_once": 1} for part in TRAINED}
    train(footage, user_settings, folder=tmp_path / "run")
    config = json.loads((tmp_path / "model/refiner.json").read_text())["config"]
    assert (config["width"], config["latent_channels"], config["patch"]) == (768, 256, 2)
    assert (tmp_path / "model/README.md").is_file()
