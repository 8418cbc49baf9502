"""Test how the stages' reports set a job's progress, its active stages and its receipts."""

import asyncio

import pytest

from aiprod_components.plan import call_cost, cost_of
from deployments.config.settings import ApiArgs
from deployments.dispatcher.job_run import JobRun, merge_receipts
from deployments.messages.orders import Report
from deployments.scheduling.job_priority import JobPriority
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.results import Jobs
from tests.support.receipts import receipt


@pytest.fixture
def run(tmp_path, request):
    add_empty_database(tmp_path)
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})
    jobs = Jobs(args)
    fields = getattr(request, "param", {})
    return JobRun(jobs.begin(**fields), JobPriority(), args=args, storage=jobs.storage, handles={})


def say(run, step, **what):
    (of,) = [s for s in run.plan.steps if s.name == step]
    order = run.order(of)
    run.note(Report(order.job, step, of.call.stage, **what))


def end(run, step):
    (stage,) = [s.call.stage for s in run.plan.steps if s.name == step]
    say(run, step, receipt=receipt(step, stage))


def test_an_order_tells_the_age_of_its_job_and_the_work_that_other_steps_have_left(run):
    first, *_, last = run.plan.steps
    at_first = run.order(first).job
    assert at_first.other_cost + call_cost(first.call, run.plan.work_of(first)) == pytest.approx(cost_of(run.plan))
    for name in last.inputs:  # the steps before these are not needed any more
        end(run, name)
    at_last = run.order(last).job
    assert at_last.other_cost == 0
    assert at_last.seconds > at_first.seconds


@pytest.mark.parametrize("run", [{"num_frames": 65, "shown": {"stream": True}}], indirect=True)
def test_each_call_of_a_stream_counts_alone(run):
    job = run.order(run.plan.steps[0]).job
    assert (job.seconds, job.other_cost) == (0, 0)


def test_percent_follows_the_work_and_never_falls(run):
    seen = []

    def note(step, **what):
        say(run, step, **what)
        seen.append(run.progress["percent"])

    note("prompt")
    end(run, "prompt")
    for done in (0, 1, 2, 3, 4):
        note("draft", done=done, total=4)
    end(run, "draft")
    note("draft", done=1, total=4)  # overtaken by the step's end
    note("refined", done=1, total=3)
    assert seen == sorted(seen) and 0 < seen[2] < seen[3] < seen[5] < 99 and run.progress["step"] == "refined"
    for step in ("doubled", "refined", "video"):
        end(run, step)
    assert run.progress["percent"] == 99  # 100 is for a finished job


def test_the_active_stages_are_those_that_compute_or_have_the_job_in_their_queue(run):
    assert run.active_stages() == ([], ["text_encoder"])
    say(run, "prompt")
    assert run.active_stages() == (["text_encoder"], [])
    end(run, "prompt")
    assert run.active_stages() == ([], ["denoiser"])
    say(run, "draft", done=1, total=4)
    assert run.active_stages() == (["denoiser"], [])


def test_a_job_awaits_the_stages_that_it_has_called_and_not_heard_begin(run, monkeypatch):
    seen = []

    async def calling(plan, *, order, **_):
        order(plan.steps[0])
        seen.append(run.awaited_stages())
        say(run, "prompt")
        seen.append(run.awaited_stages())
        order(plan.steps[1])
        seen.append(run.awaited_stages())
        raise TimeoutError

    monkeypatch.setattr("deployments.dispatcher.job_run.run_plan", calling)
    with pytest.raises(TimeoutError):
        asyncio.run(run.execute({}))
    assert seen == [["text_encoder"], [], ["denoiser"]] and run.awaited_stages() == []


def test_each_order_names_its_job_and_only_the_last_publishes(run):
    orders = [run.order(step) for step in run.plan.steps]
    assert {order.job.claim.id for order in orders if order.job} == {run.job.id}
    published = [order.step for order in orders if order.job and order.job.publish]
    assert published == ["video"]
    assert len({order.job.location for order in orders if order.job}) == len(orders)


def test_a_step_that_ran_twice_has_two_receipts_and_one_found_again_has_one():
    first, again, found = receipt("draft"), receipt("draft", attempt=2), receipt("draft", attempt=2, cache_hit=True)
    assert merge_receipts([first], [first, found]) == [first]
    assert merge_receipts([first], [again]) == [first, again]
    assert merge_receipts([], [found]) == [found]
