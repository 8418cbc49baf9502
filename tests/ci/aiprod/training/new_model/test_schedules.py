"""The model gets the schedule of stage 2 that wins, unless the user has set one."""

import itertools
import json

import pytest

from aiprod.training.pretrain import quality, sizes, stage_2
from aiprod.training.pretrain.model_folder import ModelFolder
from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.run import train_model
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.new_models import Watching, plan, quick_wishes, train
from tests.support.aiprod.training.runs import Killed


def test_stage_2_may_change_its_steps_but_not_the_level_that_the_refiner_has_learnt(made):
    assert plan(made.run, {"refinement_sigmas": [0.1, 0.07, 0.03, 0]}, folder=None).parts_to_train == []
    with pytest.raises(InvalidRequestError, match="--part refiner --anew"):
        plan(made.run, {"refinement_sigmas": [0.8, 0.2, 0]}, folder=None)


def served_sigmas(model):
    return tuple(json.loads((model / "model.json").read_text())["refinement_sigmas"])


def test_the_model_gets_the_schedule_of_stage_2_that_wins_and_says_why(made, copied, monkeypatch):
    assert served_sigmas(made.model) == sizes.TINY.refinement_sigmas, "a trial compares nothing"
    monkeypatch.setattr(stage_2, "MIN_REFINER_STEPS", 1)
    # A stand-in for the metric, which rates the candidates by their order: bicubic enlargement wins.
    scores = itertools.count(0, -1)
    monkeypatch.setattr(quality, "measure_similarity", lambda frames, true: quality.Similarity(next(scores), 0.5))
    train(copied.run, {}, folder=None)
    assert served_sigmas(copied.model) == ()
    for file in (copied.model / "README.md", copied.run / "report.html"):
        assert all(words in file.read_text() for words in ("Stage 2 uses bicubic enlargement", "the refiner, 1 step")), file


def test_an_unfinished_model_gets_the_winner_as_soon_as_the_refiner_has_ended(copied, monkeypatch):
    (copied.model / "README.md").unlink()
    monkeypatch.setattr(stage_2, "MIN_REFINER_STEPS", 1)
    monkeypatch.setattr(quality, "measure_similarity", lambda frames, true: quality.Similarity(20, 0.5))  # none beats bicubic
    planned = plan(copied.run, {"refiner": {"steps": 3}, "canny": {"steps": 4}}, folder=None)
    with pytest.raises(Killed):
        train_model(planned, watcher=Watching(kills=PARTS["canny"].title))
    assert served_sigmas(copied.model) == ()


def test_a_schedule_that_the_user_sets_is_not_compared(made, footage, t5, tmp_path):
    own = {"refinement_sigmas": list(sizes.TINY.refinement_sigmas)}
    assert plan(made.run, {}, folder=None).recipe.choose_stage_2
    assert not plan(made.run, own, folder=None).recipe.choose_stage_2
    assert not plan(footage, quick_wishes(t5, tmp_path / "model") | own, folder=tmp_path / "run").recipe.choose_stage_2


@pytest.mark.parametrize(("edit", "served"), [({"title": "Mine"}, ()), ({"refinement_sigmas": [0.33, 0]}, (0.33, 0))])
def test_the_winner_does_not_replace_a_schedule_that_the_user_wrote_into_the_model(edit, served, copied):
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | edit))
    planned = plan(copied.run, {}, folder=None)
    planned.recipe.preset.model.model_copy(update={"refinement_sigmas": ()}).write(planned.progress.model)
    ModelFolder(copied.model, planned.progress).install(replaceable_sigmas=stage_2.candidate_schedules(sizes.TINY.refinement_sigmas))
    assert served_sigmas(copied.model) == served


def test_a_run_from_a_model_without_stage_2_trains_a_refiner_for_the_usual_levels(copied, footage, tmp_path):
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"refinement_sigmas": []}))
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "second"), "weights": str(copied.model)}
    assert plan(footage, user_settings, folder=tmp_path / "second-run").recipe.refinement_sigmas == sizes.TINY.refinement_sigmas
