"""A caption is not trained with other frames than those that it describes."""

import json

import numpy as np
import pytest
import torch

from aiprod.training.data.cache import Cache, read_latents
from aiprod.training.data.check import check_clips
from aiprod.training.data.entries import read_cache_entry
from aiprod.training.data.rows import read_rows
from aiprod.training.finetune.dataset import record_clips
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod_components.errors import InvalidRequestError
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import Quiet, planned


def begin(run):
    write_recipe(run.recipe, run.folder)
    record_clips(run.clips, run.folder)


def go_on(folder, **user_settings):
    return plan_run(folder, user_settings, folder=None, watcher=Quiet())


@pytest.fixture(scope="module")
def film(tmp_path_factory):
    """Ten seconds of 64x64, at 16 frames a second."""
    return write(tmp_path_factory.mktemp("film") / "a.mp4", moving(160), heard=False)


@pytest.mark.parametrize("user_settings", [{}, {"kind": "full"}, {"size": {"num_frames": 65}}])
def test_a_clip_that_would_be_mostly_unseen_is_refused_unless_its_beginning_is_asked_for(user_settings, film, tmp_path):
    with pytest.raises(InvalidRequestError, match=r"a.mp4.* of 10.0 s.*aiprod data split .*--longest.*long_clips=beginning"):
        plan_run(film, user_settings, folder=tmp_path, watcher=Quiet())
    assert plan_run(film, user_settings | {"long_clips": "beginning"}, folder=tmp_path, watcher=Quiet()).used


def test_the_miniature_takes_clips_as_long_as_splitting_makes_them(tmp_path):
    clip = write(tmp_path / "a.mp4", moving(81), heard=False)
    assert plan_run(clip, {}, folder=tmp_path / "run", watcher=Quiet()).used


def test_a_long_clip_cannot_join_a_run_unnoticed(film, clips, tmp_path):
    begin(planned(clips, tmp_path))
    with pytest.raises(InvalidRequestError, match="long_clips=beginning"):
        go_on(tmp_path, data=str(film))
    assert go_on(tmp_path, data=str(film), long_clips="beginning").used


def table_with(cells, film):
    (table := film.with_name("rows.json")).write_text(json.dumps([{"video": film.name, "caption": "a square", **cells}]))
    return table


def test_a_run_of_an_earlier_release_goes_on_with_its_long_clips_and_parts(film, tmp_path):
    begin(planned(table_with({}, film), tmp_path, long_clips="beginning"))
    (recipe := tmp_path / "recipe.yaml").write_text(recipe.read_text().replace("long_clips: beginning\n", ""))
    table_with({"start": 4}, film)
    assert go_on(tmp_path).used


def reason_for(cells, film):
    (clip,) = check_clips(
        read_rows(table_with(cells, film)), [VideoShape(9, 64, 64, 16.0)], inspection_cache=film.parent, with_images=False
    )
    return clip.reason


@pytest.mark.parametrize(
    "cells",
    [
        {"start": 4},
        {"start": "4.5", "end": "7"},
        {"end": 3},
        {"start": 4000, "end": 7000},
        {"start_frame": 100, "end_frame": 133},
        {"start_time": "00:00:04,500", "duration": 2},
        {"cut": [40, 80]},
        {"timestamp": "['0:00:03.5', '0:00:06']"},
        {"crop": [0, 32, 0, 64]},
    ],
    ids=str,
)
def test_a_row_for_a_part_of_its_file_is_left_out(cells, film):
    assert f"by the column {next(iter(cells))}" in reason_for(cells, film)


@pytest.mark.parametrize(
    "cells",
    [
        {"start": 0},
        {"start": "", "end": "NA"},
        {"start": 0, "end": -1},
        {"cut": [0, 160]},
        {"start": 3, "end": 13.1},
        {"start_frame": 50, "end_frame": 210},
        {"start_time": "00:12:04", "end_time": "00:12:20"},
        {"timestamp": "2024-03-01 00:00:04"},
        {"timestamp": 1709251204},
        {"cut": "hard"},
        {"crop": [100, 164, 20, 84]},
    ],
    ids=str,
)
def test_a_row_for_a_whole_file_or_for_one_that_is_already_cut_is_used(cells, film):
    assert not reason_for(cells, film)


def latents_of(run, folder):
    examples = Cache(folder, run.family, device=torch.device("cpu")).encode_clips(run.used, watch=lambda done: None)
    return [
        (read_latents(each.latents, name=""), read_cache_entry(each.mask, name="")["weights"].mean().round().item()) for each in examples
    ]


def test_a_clip_that_is_longer_than_the_trained_length_is_trained_to_its_end(tmp_path):
    frames = moving(80)
    frames[47:] = moving(33)[:, ::-1]  # the last span differs from the first
    mask = np.zeros_like(frames)
    mask[47:] = 255
    for name, part in {"whole": slice(None), "end": slice(47, None)}.items():
        (tmp_path / name / "mask").mkdir(parents=True)
        write(tmp_path / name / "a.mp4", frames[part], heard=False)
        write(tmp_path / name / "mask" / "a.mp4", mask[part], heard=False)

    def trained(name, **wishes):
        return latents_of(plan_run(tmp_path / name, {"caption": "a square", **wishes}, folder=tmp_path / "run", watcher=Quiet()), tmp_path)

    (first, first_weight), _, (last, last_weight) = trained("whole")
    ((end, _),) = trained("end")
    assert (last - end).norm() < (first - end).norm() / 4  # the two files differ by their compression
    assert (first_weight, last_weight) == (0, 1)
    ((beginning, _),) = trained("whole", long_clips="beginning")
    assert torch.equal(beginning, first)
