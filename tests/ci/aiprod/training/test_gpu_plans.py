"""A GPU and a time decide the settings of a new model, and the plan says what they buy."""

import itertools
import json
import re
from pathlib import Path

import pytest

from aiprod.training.engine.checkpoints import write_checkpoint
from aiprod.training.estimate import host
from aiprod.training.estimate.gpu import choose_target
from aiprod.training.estimate.plan import estimate_needs, fit_recipe
from aiprod.training.pretrain.caption_gain import first_judged_step
from aiprod.training.pretrain.footage import check_footage
from aiprod.training.pretrain.planner import plan_model, record_run
from aiprod.training.pretrain.times import parse_duration
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.gpus import new_recipe, pretend_gpu, pretend_gtx_1070
from tests.support.aiprod.training.new_models import SIZE, Watching, write_footage
from tests.support.commands import refused, run
from tests.support.components.models.t5 import write_mt5

PAGE = Path(__file__).parents[4] / "docs/training/hardware.md"
OWNER = {"card": "gtx1070", "time": "6 weeks"}


def fitted(**user_settings):
    recipe = fit_recipe(new_recipe("specified", hours=150, threads=8, **user_settings), None, user_settings)
    return recipe, estimate_needs(recipe, None, choose_target(recipe))


def plan_for_hours(*settings, place):
    return run("train", str(place / "clips"), "--new-model", "specified", "--output", "model", "--plan", "hours=150", *settings)


def test_six_weeks_on_a_gtx_1070_are_filled_with_steps_that_fit_it():
    recipe, needs = fitted(**OWNER)
    assert (recipe.precision, recipe.checkpointing, recipe.offloaded) == ("float32", True, True)
    assert 0.98 < needs.seconds / parse_duration("6 weeks") <= 1
    assert needs.epochs >= 2
    assert max(step.peak for step in needs.steps.values()) < 7.5e9


def test_six_weeks_of_the_small_size_are_judged_on_the_first_day():
    recipe = fit_recipe(new_recipe("small", hours=150, threads=8, **OWNER), None, OWNER)
    needs = estimate_needs(recipe, None, choose_target(recipe))
    judged = needs.seconds_of("simple") * first_judged_step(recipe) / recipe.parts["simple"].steps
    assert needs.seconds_of("vae") + needs.encoding_seconds + judged < parse_duration("21h")


def test_more_time_buys_a_larger_video():
    assert [fitted(card="gtx1070", time=time)[0].size.width for time in ("2 weeks", "6 weeks", "20 weeks")] == [256, 512, 768]


def test_without_a_time_the_size_and_the_steps_are_the_default_ones():
    recipe, _ = fitted(card="gtx1070")
    assert recipe.size == recipe.preset.model.video == new_recipe("specified").size
    assert {part: settings.steps for part, settings in recipe.parts.items()}.items() <= recipe.preset.steps.items()


def test_wishes_win_over_what_is_chosen():
    user_settings = {"size": {"width": 384, "height": 384}, "vae": {"steps": 77, "at_once": 2}, "offloaded": True, "precision": "float32"}
    recipe, needs = fitted(card="h100", time="10 days", **user_settings)
    assert (recipe.size.width, recipe.size.height, recipe.offloaded, recipe.precision) == (384, 384, True, "float32")
    assert (recipe.parts["vae"].steps, recipe.parts["vae"].micro_batch) == (77, 2)
    assert 0.98 < needs.seconds / parse_duration("10 days") <= 1


def test_a_cpu_without_a_gpu_changes_nothing():
    recipe = new_recipe("specified", hours=150, device="cpu")
    assert fit_recipe(recipe, None, {}) == recipe


def test_a_real_gpu_is_asked_for_its_free_memory_and_its_precision(monkeypatch):
    pretend_gtx_1070(monkeypatch)
    small, needs = fitted()
    assert (small.precision, small.offloaded, small.parts["refiner"].micro_batch) == ("float32", True, 1)
    assert max(step.peak for step in needs.steps.values()) < 7.4e9
    pretend_gpu(monkeypatch, "NVIDIA H100 80GB HBM3", free=84e9, capability=(9, 0))
    large, _ = fitted()
    assert (large.precision, large.offloaded, large.parts["refiner"].micro_batch) == ("bfloat16", False, 4)


def test_a_run_that_goes_on_keeps_settings_that_fit_and_tightens_others(monkeypatch):
    pretend_gpu(monkeypatch, "NVIDIA H100 80GB HBM3", free=84e9, capability=(9, 0))
    begun, _ = fitted(vae={"at_once": 1})
    assert fit_recipe(begun, None, {}) == begun
    pretend_gtx_1070(monkeypatch)
    moved = fit_recipe(begun, None, {})
    assert (moved.precision, moved.offloaded, moved.size, moved.parts["vae"]) == ("float32", True, begun.size, begun.parts["vae"])


def test_a_size_that_cannot_fit_is_refused_with_one_that_does():
    with pytest.raises(InvalidRequestError, match=r"the part \w+ needs") as refusal:
        fitted(memory=5)
    size = {name: int(value) for name, value in re.findall(r"size\.(\w+)=(\d+)", refusal.value.message)}
    assert fitted(memory=5, size=size)[0].size.width == size["width"] < 768


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        (("card=gtx1070", "precision=bfloat16"), "which the GTX 1070 lacks; leave it out"),
        (("card=gtx1070", "offloaded=false"), "; leave out offloaded"),
        (("card=gtx1070", "refiner.at_once=4"), "; leave out refiner.at_once"),
        (("card=gtx1070", "--workers", "2"), "; leave out --workers"),
        (("memory=3",), "--new-model small"),
        (("memory=0.4",), "no size of model fits"),
        (("card=voodoo",), "it is one of .* GTX 1070"),
        (("card=4090", "time=36"), 'such as 36h or "6 weeks", got'),
        (("card=4090", "time=0h"), "such as 36h"),
        (("card=4090", "time=2h"), "needs at least .* encode the clips; give more time"),
        (("card=12GB", "time=36h"), "time needs the speed of a GPU"),
        (("device=cpu", "time=36h"), "time needs the speed of a GPU"),
        (("hours=0",), "hours"),
    ],
)
def test_a_plan_that_cannot_be_made_is_refused_with_a_way_out(settings, said, tmp_path):
    assert re.search(said, refused(plan_for_hours(*settings, place=tmp_path), code=2))


def test_the_manual_shows_the_plan_of_the_owners_gpu(tmp_path):
    result = plan_for_hours("card=gtx1070", "time=6 weeks", "threads=8", place=tmp_path)
    assert result.exit_code == 0, result.output
    lines = [line.rstrip() for line in result.stdout.replace(str(tmp_path / "clips"), "clips").splitlines()]
    assert "\n".join(lines) in PAGE.read_text()


def test_a_run_has_the_settings_of_its_plan_and_keeps_size_and_steps_when_it_goes_on(tmp_path, tmp_path_factory):
    clips, folder = write_footage(tmp_path / "clips"), tmp_path / "run"
    t5 = write_mt5(tmp_path_factory.mktemp("mt5"))
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "model"), "text_encoder": str(t5), "size": SIZE}
    user_settings |= {"card": "gtx1070", "time": "10 min"}

    def plan(source, **changes):
        return plan_model(source, changes, parts=(), folder=folder, watcher=Watching(), fit=fit_recipe)

    first = plan(clips, **user_settings)
    assert first.recipe.parts["simple"].steps != first.recipe.preset.steps["simple"]
    (folder / "vae").mkdir(parents=True)
    record_run(first)
    write_checkpoint({"step": 1}, folder / "vae", after_step=0)
    assert plan(clips, **user_settings).recipe == plan(folder).recipe == first.recipe
    assert plan(clips, **user_settings | {"card": "h100"}).recipe.parts == first.recipe.parts
    with pytest.raises(InvalidRequestError, match="was begun with time 10 min"):
        plan(folder, time="2h")


def test_a_plan_is_one_json_document(tmp_path):
    (planned,) = json.loads(plan_for_hours("card=gtx1070", "--json", place=tmp_path).stdout)["runs"]
    assert planned["results"] == [] and planned["recipe"]["card"] == "gtx1070"
    assert "vae" in [row["part"] for row in planned["plan"]]


def time_on_h100s(workers, *, threads):
    user_settings = {"card": "h100", "threads": threads}
    recipe = fit_recipe(new_recipe("specified", hours=150, **user_settings), None, user_settings, workers=workers)
    return estimate_needs(recipe, None, choose_target(recipe, workers=workers)).time_left(recipe.trained_parts)


def test_the_plan_counts_cores_and_workers():
    starved, fed, eight = time_on_h100s(1, threads=1), time_on_h100s(1, threads=16), time_on_h100s(8, threads=128)
    assert starved.busy == pytest.approx(fed.busy, rel=0.01)
    assert starved.seconds > starved.host > 2 * fed.seconds
    assert fed.seconds / 8 < eight.seconds < fed.seconds / 3


def test_the_plan_times_the_users_clips_once_for_each_version(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    clock = itertools.count(step=60.0)  # each timed piece of work takes a minute
    monkeypatch.setattr(host, "cpu_seconds", lambda: next(clock))
    recipe = new_recipe("tiny", data=str(write_footage(tmp_path / "clips")), size=SIZE, card="h100", threads=1)
    footage = check_footage(recipe, Watching())
    first = estimate_needs(recipe, footage, choose_target(recipe))
    assert first.time_of("vae").host == pytest.approx(60, rel=0.15)  # the three clips together; their mean length is rounded
    clock = itertools.count(step=30.0)
    assert estimate_needs(recipe, footage, choose_target(recipe)).seconds == first.seconds
    monkeypatch.setattr(host, "find_version", lambda: "99.0.0")
    assert estimate_needs(recipe, footage, choose_target(recipe)).time_of("vae").host == pytest.approx(30, rel=0.15)
