"""Estimating the seconds of work that jobs still need, from receipts."""

import pytest

from aiprod.capacity.simulation.graph import plan_of
from aiprod_components.architectures import make_family
from deployments.autoscaling.demand import Rates, group, seconds_left
from deployments.jobs.work import task_graph_of, tasks_from_text, tasks_to_text
from deployments.service.parsing.request_reader import RequestReader
from tests.support.receipts import receipt

DRAFT = {"model": "miniature", "pipeline": "ti2vid_two_stages", "size": "64x64", "num_frames": 5}


@pytest.fixture(scope="module")
def tasks():
    return task_graph_of(plan_of(DRAFT, reader=RequestReader({"miniature": make_family("miniature")}))).tasks


def learned(tasks, seconds_per_unit):
    rates = Rates()
    rates.learn(tasks, [receipt(task.step, run_seconds=task.units * seconds_per_unit) for task in tasks])
    return rates


def test_receipts_of_a_stage_predict_its_next_calls(tasks):
    units = {}
    for task in tasks:
        units[task.stage] = units.get(task.stage, 0.0) + task.units
    predicted = seconds_left(tasks, learned(tasks, 0.01))
    assert predicted == {stage: pytest.approx(max(amount * 0.01, 0.02), rel=0.2) for stage, amount in units.items()}


def test_the_latest_calls_count_most(tasks):
    rates = learned(tasks, 0.01)
    (denoise,) = [task for task in tasks if task.stage == "denoiser"]
    for _ in range(100):
        rates.learn(tasks, [receipt(denoise.step, run_seconds=denoise.units * 0.05)])
    assert rates.seconds(denoise) == pytest.approx(denoise.units * 0.05, rel=0.01)


def test_cached_results_do_not_change_the_estimate(tasks):
    rates = learned(tasks, 0.01)
    before = [rates.seconds(task) for task in tasks]
    rates.learn(tasks, [receipt(task.step, run_seconds=0.0, cache_hit=True) for task in tasks])
    assert [rates.seconds(task) for task in tasks] == before


def test_an_unknown_stage_counts_as_fast_as_the_others(tasks):
    rates = Rates()
    rates.learn(tasks, [receipt(task.step, run_seconds=task.units * 0.01) for task in tasks if task.stage == "denoiser"])
    (refine,) = [task for task in tasks if task.stage == "refiner"]
    assert rates.seconds(refine) == pytest.approx(refine.units * 0.01)


def test_a_call_takes_at_least_the_floor_where_nothing_is_known(tasks):
    assert set(seconds_left(tasks, Rates(floor=0.5)).values()) == {0.5}


def test_finished_work_is_subtracted(tasks):
    rates = learned(tasks, 0.01)
    (text,) = [task.step for task in tasks if task.stage == "text_encoder"]
    (denoise,) = [task.step for task in tasks if task.stage == "denoiser"]
    whole = seconds_left(tasks, rates)
    left = seconds_left(tasks, rates, ended=[text], progress={denoise: 0.75})
    assert "text_encoder" not in left
    assert left["denoiser"] == pytest.approx(whole["denoiser"] / 4)
    assert left["refiner"] == whole["refiner"]


def test_jobs_with_the_same_stages_before_them_are_one_group():
    queued, refining = {"denoiser": 8.0, "refiner": 4.0}, {"refiner": 3.0}
    work = group([(1, queued), (1, refining), (2, queued), (1, {})])
    assert {(each.jobs, tuple(each.seconds.items())) for each in work} == {
        (3, (("denoiser", 24.0), ("refiner", 12.0))),
        (1, (("refiner", 3.0),)),
    }


def test_the_work_in_a_jobs_row_is_enough_for_an_estimate(tasks):
    plan = plan_of(DRAFT, reader=RequestReader({"miniature": make_family("miniature")}))
    rates, kept = learned(tasks, 0.01), tasks_from_text("miniature", tasks_to_text(task_graph_of(plan)))
    assert seconds_left(kept, rates) == seconds_left(tasks, rates)


@pytest.mark.parametrize(("host_seconds", "expected"), [(5.0, 2.0), (18.0, 5.0)])
def test_the_hosts_seconds_count_only_where_it_cannot_keep_up(tasks, host_seconds, expected):
    rates = Rates()
    rates.learn(tasks, [receipt(tasks[-1].step, run_seconds=2.0, host_seconds=host_seconds)])
    assert rates.seconds(tasks[-1]) == pytest.approx(expected)
