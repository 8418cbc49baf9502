"""The simulation agrees with results by hand and with queueing theory."""

import math
from dataclasses import replace

import numpy as np
import pytest

from aiprod.capacity.simulation.model import Machine, QueueingModel, StageQueue, StageVisit
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.timing.times import Overhead
from aiprod.capacity.traffic import ArrivalTable, Traffic
from tests.support.aiprod.capacity.lines import arrivals, poisson, tandem

SHARED = QueueingModel(
    (StageQueue("a", 2, machine_index=0), StageQueue("b", 1, machine_index=0)),
    ((StageVisit(0, 2.0), StageVisit(1, 1.0, inputs=(0,))),),
    (0,),
)


def test_consecutive_stages_are_simulated_exactly() -> None:
    outcome = simulate(tandem([1.0, 3.0, 0.5], [1, 2, 1], hop=0.25), arrivals([0.0, 0.0, 0.0]))
    # Stage 1 ends at 1.25, 2.25, 3.25; stage 2 takes two at a time, so the third waits from 3.5 on for the first, who ends at 4.5.
    assert outcome.done_at.tolist() == [1.25 + 3.25 + 0.75, 2.25 + 3.25 + 0.75, 4.5 + 3.0 + 0.75]
    assert outcome.queue_wait_seconds.tolist() == [[0.0, 1.0, 2.0], [0.0, 0.0, 1.0], [0.0, 0.0, 0.0]]
    assert outcome.busy_seconds.tolist() == [3.0, 9.0, 1.5]


def test_the_job_that_is_ready_first_is_served_first() -> None:
    slow, fast = (StageVisit(0, 5.0), StageVisit(2, 1.0, inputs=(0,))), (StageVisit(1, 1.0), StageVisit(2, 1.0, inputs=(0,)))
    model = QueueingModel(tuple(StageQueue(name, 1) for name in "abc"), (slow, fast), (0, 0))
    outcome = simulate(model, arrivals([0.0, 1.0, 1.5], kind=[0, 1, 1]))
    assert outcome.done_at.tolist() == [6.0, 3.0, 4.0]


def test_a_step_waits_for_all_of_its_inputs() -> None:
    job = (StageVisit(0, 1.0), StageVisit(1, 4.0), StageVisit(2, 1.0, inputs=(0, 1)))
    assert simulate(QueueingModel(tuple(StageQueue(name, 1) for name in "abc"), (job,), (0,)), arrivals([2.0])).done_at.tolist() == [7.0]


def test_overhead_is_added_before_between_and_after_steps() -> None:
    model = tandem([1.0], [1], overhead=Overhead(before=0.1, held=0.2, after=0.4))
    assert simulate(model, arrivals([0.0])).done_at == pytest.approx([1.7])


@pytest.mark.parametrize("replicas", [1, 3])
def test_waiting_times_follow_erlangs_formula(replicas: int) -> None:
    """M/M/c. The model draws lognormal durations, so the exponential ones are drawn here."""
    rate, mean = 0.6 * replicas, 1.0
    arrival_table = poisson(rate, 60_000 / replicas)
    rng = np.random.default_rng(2)
    drawn = rng.exponential(mean, size=len(arrival_table))

    class Drawn(QueueingModel):
        def draw_durations(self, arrival_table: ArrivalTable) -> list[list[np.ndarray]]:
            return [[drawn]]

    outcome = simulate(Drawn((StageQueue("a", replicas),), ((StageVisit(0, mean),),), (0,)), arrival_table)
    load = rate * mean
    last = load**replicas / math.factorial(replicas) / (1 - load / replicas)
    waits = last / (sum(load**k / math.factorial(k) for k in range(replicas)) + last)  # Erlang's C
    assert outcome.queue_wait_seconds[0].mean() == pytest.approx(waits * mean / (replicas - load), rel=0.05)


def test_constant_durations_halve_the_waiting_time() -> None:
    """M/D/1, by Pollaczek and Khinchine."""
    outcome = simulate(tandem([1.0], [1]), poisson(0.6, 30_000))
    assert outcome.queue_wait_seconds[0].mean() == pytest.approx(0.6 / (2 * 0.4), rel=0.05)


def test_spread_keeps_the_mean() -> None:
    outcome = simulate(tandem([2.0], [10_000], spread=0.5), poisson(10, 500))
    assert outcome.busy_seconds[0] / len(outcome.arrival_table) == pytest.approx(2.0, rel=0.02)
    assert np.log(outcome.latency).std() == pytest.approx(0.5, rel=0.05)


def test_turns_batches_and_cancellations_lose_no_job() -> None:
    classes = [
        {"name": "a", "request": {}, "arrival": {"kind": "poisson", "per_second": 2.0}, "cancels": 0.3, "cancel_after": 4},
        {"name": "b", "request": {}, "arrival": {"kind": "bursts", "every": 20, "size": 15}},
    ]
    arrival_table = Traffic.model_validate({"name": "x", "seconds": 300, "classes": classes}).arrival_table()
    first = (
        StageVisit(0, 0.4, 0.3, hop_seconds=0.01),
        StageVisit(1, 1.1, 0.3, (0,), 0.01, 8, "a", 0.5),
        StageVisit(3, 0.3, 0.1, (1,), 0.01),
    )
    second = (
        StageVisit(0, 0.2, 0.2),
        StageVisit(0, 0.3, 0.2),
        StageVisit(1, 2.5, 0.2, (0,), 0.02, 4),
        StageVisit(3, 0.5, 0.1, (1, 2), 0.01),
    )
    lines = tuple(StageQueue(name, count, max_ongoing_calls=4, max_batch_size=4) for name, count in zip("abcd", (2, 5, 1, 2), strict=True))
    outcome = simulate(QueueingModel(lines, (first, second), (0, 1), Overhead(before=0.1, held=0.1, after=0.1)), arrival_table)
    assert outcome.completed[np.isinf(arrival_table.cancelled_at)].all() and not outcome.completed.all()
    assert not (outcome.done_at - 0.1 > arrival_table.cancelled_at).any()


def test_a_cancelled_job_leaves_the_line() -> None:
    outcome = simulate(tandem([2.0], [1]), arrivals([0.0, 0.5, 1.0], cancelled_at={1: 1.5}))
    assert np.isnan(outcome.done_at[1])
    assert outcome.done_at[[0, 2]].tolist() == [2.0, 4.0]
    assert outcome.queue_wait_seconds[0].tolist() == [0.0, 1.0, 1.0]


def test_a_cancelled_job_frees_its_replica() -> None:
    outcome = simulate(tandem([2.0], [1]), arrivals([0.0, 0.0], cancelled_at={0: 0.5}))
    assert outcome.done_at[1] == 2.5
    assert outcome.busy_seconds.tolist() == [2.5]


def test_a_cancelled_job_frees_its_slot() -> None:
    outcome = simulate(tandem([2.0, 2.0], [5, 5], job_slots=1), arrivals([0.0, 0.0, 0.0], cancelled_at={0: 1.0, 1: 0.5}))
    assert outcome.done_at[2] == 5.0 and outcome.slot_wait_seconds.tolist() == [0.0, 0.0, 1.0]


def test_a_job_that_finishes_before_its_cancellation_is_completed() -> None:
    assert simulate(tandem([2.0], [1]), arrivals([0.0], cancelled_at={0: 2.5})).done_at.tolist() == [2.0]


def test_slots_limit_the_jobs_in_progress() -> None:
    model = tandem([1.0, 1.0], [9, 9], job_slots=2)
    outcome = simulate(model, arrivals([0.0] * 5))
    assert outcome.done_at.tolist() == [2.0, 2.0, 4.0, 4.0, 6.0] and outcome.max_jobs_at_once == 2


def test_each_family_has_slots_of_its_own() -> None:
    model = QueueingModel((StageQueue("a", 9), StageQueue("b", 9)), ((StageVisit(0, 1.0),), (StageVisit(1, 1.0),)), (0, 1), job_slots=1)
    assert simulate(model, arrivals([0.0] * 4, kind=[0, 0, 0, 1])).done_at.tolist() == [1.0, 2.0, 3.0, 1.0]


def test_jobs_that_return_to_a_stage_queue_again() -> None:
    chunks = (StageVisit(0, 1.0), StageVisit(1, 1.0, inputs=(0,)), StageVisit(0, 1.0, inputs=(1,)))
    model = QueueingModel((StageQueue("a", 1), StageQueue("b", 1)), (chunks,), (0,))
    # The second job's first visit comes between the first job's two.
    assert simulate(model, arrivals([0.0, 0.5])).done_at.tolist() == [3.0, 4.0]


def test_two_jobs_on_one_core_take_twice_as_long() -> None:
    model = replace(SHARED, machines=(Machine(1.0),))
    assert simulate(model, arrivals([0.0])).done_at.tolist() == [3.0]
    # Both in stage a until 4, then one after the other through b, without other work.
    assert simulate(model, arrivals([0.0, 0.0])).done_at.tolist() == [5.0, 6.0]


def test_two_threads_on_two_cores_do_not_slow_down() -> None:
    model = replace(SHARED, machines=(Machine(2.0),))
    assert simulate(model, arrivals([0.0, 0.0])).done_at.tolist() == [3.0, 4.0]


def test_a_later_job_slows_only_the_remaining_work() -> None:
    lines = (StageQueue("a", 2, machine_index=0),)
    model = QueueingModel(lines, ((StageVisit(0, 2.0),),), (0,), machines=(Machine(1.0),))
    # Alone until 1; then two share the core, and the first is over when it has had one second's worth more.
    assert simulate(model, arrivals([0.0, 1.0])).done_at.tolist() == [3.0, 4.0]


@pytest.mark.parametrize(("exponent", "ends"), [(0.0, 2.0), (1.0, 4.0), (2.0, 8.0)])
def test_the_exponent_sets_the_slow_down(exponent: float, ends: float) -> None:
    model = QueueingModel((StageQueue("a", 2, machine_index=0),), ((StageVisit(0, 2.0),),), (0,), machines=(Machine(1.0, exponent),))
    assert simulate(model, arrivals([0.0, 0.0])).done_at == pytest.approx([ends, ends])


def test_a_cancelled_job_releases_its_cores() -> None:
    model = QueueingModel((StageQueue("a", 2, machine_index=0),), ((StageVisit(0, 2.0),),), (0,), machines=(Machine(1.0),))
    assert simulate(model, arrivals([0.0, 0.0], cancelled_at={1: 1.0})).done_at[0] == pytest.approx(2.5)


def one_replica(*visits: StageVisit, accepts: int = 8, batch: int = 1) -> QueueingModel:
    """A class of jobs for each visit."""
    return QueueingModel(
        (StageQueue("denoiser", 1, max_ongoing_calls=accepts, max_batch_size=batch),),
        tuple((visit,) for visit in visits),
        (0,) * len(visits),
    )


LONG, SHORT = StageVisit(0, 10.0, steps=10), StageVisit(0, 0.5, steps=2)


def test_a_short_call_overtakes_between_two_steps() -> None:
    # At 3 the long one has waited 3 s for the 7 that are left, and the short one 0.5 for 0.5.
    outcome = simulate(one_replica(LONG, SHORT), arrivals([0.0, 2.5], kind=[0, 1]))
    assert outcome.done_at.tolist() == [10.5, 3.5] and outcome.queue_wait_seconds.tolist() == [[0.5, 0.5]]


def test_a_call_that_is_nearly_done_ends_first() -> None:
    assert simulate(one_replica(LONG, SHORT), arrivals([0.0, 8.5], kind=[0, 1])).done_at.tolist() == [10.0, 10.5]


def test_only_accepted_calls_overtake() -> None:
    assert simulate(one_replica(LONG, SHORT, accepts=1), arrivals([0.0, 2.5], kind=[0, 1])).done_at.tolist() == [10.0, 10.5]


@pytest.mark.parametrize(("shared", "batch", "seconds"), [(0.75, 4, 1.75), (0.75, 2, 2.5), (0.75, 1, 4.0), (0.05, 4, 4.0)])
def test_calls_share_steps_where_that_pays(shared: float, batch: int, seconds: float) -> None:
    """Four videos of a second each. The first steps find out what pays."""
    outcome = simulate(
        one_replica(StageVisit(0, 1.0, steps=400, batch_key="small", per_batch_fraction=shared), batch=batch), arrivals([0.0] * 4)
    )
    assert outcome.done_at.max() == pytest.approx(seconds, rel=0.02)


def test_no_call_waits_beside_an_idle_replica() -> None:
    outcome = simulate(QueueingModel((StageQueue("a", 8, max_ongoing_calls=4),), ((StageVisit(0, 1.0),),), (0,)), arrivals([0.0] * 8))
    assert outcome.done_at.tolist() == [1.0] * 8


def test_a_call_goes_to_the_replica_with_the_least_work_left() -> None:
    """At 9 s the long call has one second left, and the short one five."""
    kinds = tuple((StageVisit(0, seconds, steps=int(seconds)),) for seconds in (10.0, 6.0, 20.0))
    outcome = simulate(
        QueueingModel((StageQueue("a", 2, max_ongoing_calls=4),), kinds, (0, 0, 0)), arrivals([0.0, 8.0, 9.0], kind=[0, 1, 2])
    )
    assert outcome.done_at.tolist() == [10.0, 14.0, 30.0]


@pytest.mark.parametrize(("accepts", "done"), [(1, [4.0, 8.0, 12.0]), (2, [4.0, 5.0, 8.0]), (4, [4.0, 5.0, 6.0])])
def test_the_hosts_work_keeps_a_place_in_the_replica_but_not_its_device(accepts, done):
    model = QueueingModel((StageQueue("a", 1, max_ongoing_calls=accepts),), ((StageVisit(0, 1.0, host_seconds=3.0),),), (0,))
    outcome = simulate(model, arrivals([0.0, 0.0, 0.0]))
    assert sorted(outcome.done_at) == done
    assert outcome.busy_seconds.tolist() == [3.0]


def test_a_call_that_is_cancelled_on_the_host_frees_its_place():
    model = QueueingModel((StageQueue("a", 1),), ((StageVisit(0, 1.0, host_seconds=3.0),),), (0,))
    assert simulate(model, arrivals([0.0, 0.0], cancelled_at={0: 2.0})).done_at[1] == 6.0
