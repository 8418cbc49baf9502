"""In a replica the calls of batches wait for all others, and autoscaling gives them until their deadline."""

import pytest

from deployments.autoscaling import publisher
from deployments.autoscaling.live_work import from_text, to_text
from deployments.autoscaling.policy import needs_of
from deployments.jobs.batches import PendingLine
from deployments.jobs.records import Claim
from deployments.replica.execution.stage_thread import StageThread
from deployments.scheduling.job_priority import JobClass
from tests.support.deployments.batches.fixtures import on_both_databases
from tests.support.deployments.jobs.samples import claim, create
from tests.support.deployments.pending_work import LINES, WORK
from tests.support.deployments.replica.counting import Counter, Counting, Whole, answered, turn_of


def test_another_call_takes_over_after_the_running_step_however_long_it_is_and_shares_no_step():
    def arrive(states):
        if len(stage.steps) == 2:
            thread.submit_task(turn_of(stage, Counting("o", 20), head_start=-3600))

    stage, thread = Counter(arrive), StageThread("counter")
    thread.sizes.max_size = 8
    assert answered(thread, turn_of(stage, Counting("b", 4), head_start=3600, job_class=JobClass.BATCH)) == ["b took 4"]
    assert stage.steps == [*"bbb", *"o" * 20, "b"]


def test_whole_calls_of_batches_come_last():
    stage = Whole()
    answered(StageThread("whole"), *(turn_of(stage, Counting(name, 1), job_class=JobClass(name == "b")) for name in "bobo"))
    assert stage.order == "oobb"


@on_both_databases
def test_autoscaling_spreads_all_lines_of_a_batch_over_the_time_until_its_deadline(world):
    storage, told = world.storage, {}
    create(storage.jobs, work=WORK)
    storage.jobs.finish(Claim.of(claim(storage.jobs)), {}, LINES, None)  # 8 s of the denoiser
    batch = storage.batches.get("local", world.send(["{}"] * 2025, completion_window="1h").id)
    storage.batches.take_line(batch, PendingLine(1, "a", None), start=0, end=3)
    for deadline in (batch.deadline, None):
        create(storage.jobs, work=WORK, deadline=deadline)
    publisher.LiveWorkPublisher(storage.live, ["miniature"], lambda family, work: told.update(text=to_text(work, at=0))).publish()
    need = needs_of(from_text(told["text"]), dict.fromkeys(("text_encoder", "denoiser", "refiner"), 100), horizon=32)["denoiser"]
    assert need == pytest.approx(2025 * 8 / (0.9 * 3600) + 8 / 32, rel=0.05)  # the clock goes on meanwhile
