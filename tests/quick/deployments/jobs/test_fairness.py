"""The order in which tenants' jobs are claimed."""

import random
from collections import Counter
from itertools import pairwise

import pytest
from sqlalchemy import text

from deployments.config.settings import QueueArgs
from deployments.jobs.records import Claim, Job
from deployments.jobs.store import JobStore
from deployments.jobs.tenants import Tenant, TenantStore
from deployments.scheduling.job_priority import JobClass
from tests.support.deployments.jobs.fixtures import empty
from tests.support.deployments.jobs.samples import AT_ONCE, FAMILIES, LEASE, LOST, at_once, claim, create, multiply, pass_time, running

LIMITS = QueueArgs()


def serve(store, number):
    """The tenants of the next jobs."""
    return [claim(store).tenant for _ in range(number)]


def look(store, interactive, batch=0):
    """The turns for so many free slots of each class."""
    slots = {JobClass.INTERACTIVE: {"miniature": interactive}, JobClass.BATCH: {"miniature": batch}}
    return store.poll_queue(slots, frozenset()).turns


def take(store, turns):
    return [job for turn in turns for job in store.claim_turn(turn, "one", LEASE, frozenset())]


def test_a_newcomer_is_next_behind_a_thousand_jobs_of_another(store, database):
    multiply(database, create(store), 999)
    serve(store, 3)
    create(store, "bob")
    create(store, "bob")
    assert serve(store, 4) == ["bob", "ada", "bob", "ada"]


def test_a_newcomer_is_next_but_one_before_anybody_was_served(store, database):
    multiply(database, create(store), 999)
    create(store, "bob")
    assert serve(store, 2) == ["ada", "bob"]


def test_tenants_share_by_weight(store, database):
    TenantStore(database).put(Tenant("bob", weight=3.0))
    for tenant in ("ada", "bob"):
        multiply(database, create(store, tenant), 40)
    assert Counter(serve(store, 40))["bob"] == pytest.approx(30, abs=1)


def test_tenants_share_by_cost_so_small_jobs_go_more_often(store, database):
    multiply(database, create(store, "ada", cost=10.0), 10)
    multiply(database, create(store, "bob", cost=1.0), 40)
    assert Counter(serve(store, 33))["ada"] == pytest.approx(3, abs=1)


def test_backlogged_tenants_never_drift_apart_by_more_than_a_job_each(store, database):
    """The bound of start-time fair queueing, at every moment."""
    draw, weights, largest = random.Random(5), {"ada": 1.0, "bob": 2.5, "eve": 0.5}, 9.0
    for tenant, weight in weights.items():
        TenantStore(database).put(Tenant(tenant, weight=weight))
        for _ in range(12):
            create(store, tenant, cost=draw.uniform(0.5, largest))
    got, waiting = dict.fromkeys(weights, 0.0), dict.fromkeys(weights, 12)
    while all(waiting.values()):
        job = claim(store)
        got[job.tenant] += job.cost / weights[job.tenant]
        waiting[job.tenant] -= 1
        for one, other in pairwise([*weights, "ada"]):
            assert abs(got[one] - got[other]) <= largest / weights[one] + largest / weights[other]


def test_shares_hold_within_the_tolerance_when_dispatchers_commit_in_any_order(store, database):
    draw = random.Random(7)
    weights = {"ada": 1.0, "bob": 4.0, "eve": 2.0}
    for tenant, weight in weights.items():
        TenantStore(database).put(Tenant(tenant, weight=weight))
        multiply(database, create(store, tenant), 150)
    slots = 2
    dispatchers = [[], [], []]
    got = Counter()
    while got.total() < 140:
        turns = draw.choice(dispatchers)
        if turns:
            got.update(job.tenant for job in take(store, [turns.pop(draw.randrange(len(turns)))]))
        else:
            turns.extend(look(store, slots))
        shares = [got[tenant] / weight for tenant, weight in weights.items()]
        assert max(shares) - min(shares) <= 2 + slots * len(dispatchers)


def test_a_tenant_pays_for_the_job_that_was_claimed_and_not_for_the_one_that_was_seen(store, database):
    seen = create(store, cost=1000.0)
    multiply(database, create(store), 3)
    multiply(database, create(store, "bob"), 3)
    turns = look(store, 1)
    store.cancel("ada", seen.id)
    take(store, turns)
    assert serve(store, 4) == ["bob", "ada", "bob", "ada"]


def test_several_slots_are_filled_with_the_front_of_the_queue(store):
    draw = random.Random(4)
    for _ in range(20):
        create(store, draw.choice(["ada", "bob", "eve"]), cost=draw.randint(1, 8), priority=draw.randint(-5, 5))
    front = {job.id for job in store.queue_order()[:9]}
    assert {job.id for job in take(store, look(store, 9))} == front


def test_a_batchs_job_is_claimed_only_while_an_interactive_slot_stays_free(store):
    create(store, deadline=2e9, priority=100)
    create(store, "bob")
    assert [turn.job_class for turn in look(store, 1, batch=1)] == [JobClass.INTERACTIVE]
    assert [turn.job_class for turn in look(store, 2, batch=1)] == list(JobClass)


def test_batches_share_by_weight_and_a_tenants_earliest_deadline_goes_first(store, database):
    TenantStore(database).put(Tenant("bob", weight=3.0))
    for tenant, deadline in (("ada", 2e9), ("bob", 4e9), ("bob", 3e9)):
        multiply(database, create(store, tenant, deadline=deadline), 9)
    claimed = [job for _ in range(8) for job in take(store, look(store, 1, batch=1))]
    assert Counter(job.deadline for job in claimed) == {2e9: 2, 3e9: 6}


def test_a_tenants_batch_does_not_count_against_its_interactive_jobs(store, database):
    TenantStore(database).put(Tenant("ada", max_running=1))
    multiply(database, create(store, deadline=2e9, cost=1000.0), 1)
    assert len(take(store, look(store, 1, batch=2))) == 1
    create(store)
    create(store, "bob")
    assert serve(store, 2) == ["ada", "bob"]


def test_an_absent_tenant_collects_no_turns(store, database):
    create(store, "bob")
    multiply(database, create(store), 20)
    serve(store, 11)
    multiply(database, create(store, "bob"), 5)
    assert Counter(serve(store, 6)) == {"ada": 3, "bob": 3}


def test_work_on_an_idle_machine_does_not_count_later(store, database):
    create(store, "bob", cost=1000.0)
    serve(store, 1)
    assert store.claim("nobody", LEASE, FAMILIES) is None  # the queue is empty
    multiply(database, create(store), 999)
    create(store, "bob")
    assert "bob" in serve(store, 2)


def test_a_claim_that_empties_the_queue_and_leaves_a_slot_resets_the_accounts(store, database):
    create(store, "bob", cost=1000.0)
    take(store, look(store, 2))
    multiply(database, create(store), 9)
    create(store, "bob")
    assert "bob" in serve(store, 2)


def test_within_a_tenant_the_older_job_goes_first(store):
    made = [create(store).id for _ in range(3)]
    assert [claim(store).id for _ in range(3)] == made


def test_a_priority_is_a_head_start_that_waiting_outweighs(store, database):
    old, older, urgent = create(store), create(store), create(store, priority=10)
    head_start = 10 * LIMITS.seconds_per_priority
    pass_time(database, old.id, head_start / 2, "created_at", "rank")
    pass_time(database, older.id, head_start * 2, "created_at", "rank")
    assert [claim(store).id for _ in range(3)] == [older.id, urgent.id, old.id]


def test_a_priority_overtakes_nobody_else(store):
    for tenant, priority in (("ada", 0), ("ada", 0), ("bob", 100), ("bob", 100)):
        create(store, tenant, priority=priority)
    assert serve(store, 4) == ["ada", "bob", "ada", "bob"]


def test_a_tenant_at_its_limit_of_running_jobs_is_passed_over(store, database):
    TenantStore(database).put(Tenant("ada", max_running=1))
    create(store)
    create(store)
    first = claim(store)
    assert store.claim("one", LEASE, FAMILIES) is None
    create(store, "bob")
    assert serve(store, 1) == ["bob"]
    store.finish(Claim.of(first), {}, [], None)
    assert serve(store, 1) == ["ada"]


def test_a_tenants_limit_of_running_jobs_holds_however_many_claim_at_once(store, database):
    TenantStore(database).put(Tenant("ada", max_running=3))
    multiply(database, create(store), AT_ONCE)
    claims = at_once(lambda number: store.claim(str(number), LEASE, FAMILIES))
    assert sum(isinstance(job, Job) for job in claims) == 3 == len(running(database))


def test_only_jobs_of_the_families_that_are_asked_for_are_claimed(store):
    first, second = create(store, family="ltx2"), create(store, family="miniature")
    assert store.claim("one", LEASE, []) is None
    assert claim(store, families=("miniature",)).id == second.id
    assert store.claim("one", LEASE, ["miniature", "aiprod"]) is None
    assert claim(store, families=("miniature", "ltx2")).id == first.id


def test_of_several_families_the_oldest_job_goes_first(store):
    made = [create(store, family=family).id for family in ("ltx2", "miniature", "aiprod", "ltx2")]
    assert [claim(store, families=("aiprod", "ltx2", "miniature")).id for _ in made] == made


def test_a_job_that_lost_its_worker_is_not_charged_twice(store, database):
    multiply(database, create(store), 3)
    multiply(database, create(store, "bob"), 3)
    lost = claim(store)
    store.retry(Claim.of(lost), LOST, max_attempts=3, delay=0.0)
    assert serve(store, 4) == ["bob", "ada", "ada", "bob"]


def test_a_job_is_not_tried_again_before_its_time(store, database):
    create(store)
    lost = claim(store)
    store.retry(Claim.of(lost), LOST, max_attempts=3, delay=30.0)
    assert store.claim("one", LEASE, FAMILIES) is None
    pass_time(database, lost.id, 31.0, "not_before")
    assert claim(store).id == lost.id


def test_the_order_of_the_queue_is_that_in_which_jobs_are_claimed(store, database):
    draw = random.Random(3)
    TenantStore(database).put(Tenant("bob", weight=2.0))
    for _ in range(30):
        create(store, draw.choice(["ada", "bob", "eve"]), cost=draw.randint(1, 8), priority=draw.randint(-5, 5))
    for _ in range(6):
        claim(store)
    order = store.queue_order()
    claimed = [claim(store) for _ in range(24)]
    assert [(job.position, job.id) for job in order] == [(place, job.id) for place, job in enumerate(claimed, 1)]


def test_a_claim_reads_a_hundred_rows_of_a_hundred_thousand_at_most(database):
    fill(database, create_unlimited(database))
    if database.engine.dialect.name == "sqlite":
        assert steps_of_a_claim(database) < 5_000
    else:
        count_rows(database)
        assert rows_of_a_claim(database) < 100


def test_a_claim_reads_no_more_when_postgresql_last_counted_one_row(server_database):
    """For its plans, which it goes on making by that number."""
    empty(server_database)
    first = create_unlimited(server_database)
    count_rows(server_database)
    fill(server_database, first)
    assert rows_of_a_claim(server_database) < 100


def create_unlimited(database, tenant="ada", family="miniature"):
    return create(JobStore(database, QueueArgs(max_queued_of_all=1_000_000, max_queued=1_000_000)), tenant, family=family)


def fill(database, first):
    JobStore(database, LIMITS).cancel(first.tenant, first.id)
    multiply(database, first, 30_000)
    for tenant, family, number in (("ada", "ltx2", 30_000), ("ada", "miniature", 39_000), ("bob", "miniature", 1_000)):
        multiply(database, create_unlimited(database, tenant, family), number)


def count_rows(database):
    with database.write() as connection:
        connection.execute(text("ANALYZE jobs"))


def steps_of_a_claim(database):
    """Instructions of SQLite's machine, of which a row that is passed over takes some."""
    steps = []
    with database.write() as connection:
        driver = connection.connection.driver_connection
        driver.set_progress_handler(lambda: steps.append(None), 10)
        assert claim(JobStore(database, LIMITS))
        driver.set_progress_handler(None, 0)
    return 10 * len(steps)


def rows_of_a_claim(database):
    read = text("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'jobs'")
    with database.write() as connection:
        before = connection.execute(read).scalar_one()  # of this connection's last transactions
        assert claim(JobStore(database, LIMITS))
        return connection.execute(read).scalar_one() - before
