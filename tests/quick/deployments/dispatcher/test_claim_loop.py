"""A dispatcher's slots, and what it tells the replicas of each job that it claims."""

import asyncio

import pytest

from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher import claim_loop
from deployments.dispatcher.known_stages import StageAvailability
from deployments.jobs.tenants import Tenant, TenantStore
from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.storage.stores import open_storage
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.jobs.samples import create


class Claimer:
    """A claim loop with two slots for the families x and y. It works on no job."""

    def __init__(self, folder):
        add_empty_database(folder)
        args = ApiArgs(families=[{"name": "miniature"}], data=str(folder))
        self.storage = open_storage(args)
        self.priorities = {}
        self.loop = claim_loop.ClaimLoop(
            "one",
            self.storage,
            args.queue,
            stages=lambda: StageAvailability(families=("x", "y")),
            begin=lambda job, priority: self.priorities.update({job.id: priority}),
            on_unfinished_batch=lambda: None,
        )
        self.loop.config = DispatcherConfig(slots=2)

    def queue(self, count, family="x", **fields):
        return [create(self.storage.jobs, family=family, **fields) for _ in range(count)]

    def claim(self):
        """Fill the slots, and return the standings of the new jobs by their ids."""
        self.priorities = {}
        asyncio.run(self.loop.fill_slots())
        return self.priorities


@pytest.fixture
def claimer(tmp_path, monkeypatch):
    monkeypatch.setattr(claim_loop, "COMMIT_WAIT_SECONDS", 60)
    return Claimer(tmp_path)


def test_a_job_begins_with_its_tenants_weight_its_class_and_its_priority(claimer):
    TenantStore(claimer.storage.database).put(Tenant("ada", weight=3))
    (video,) = claimer.queue(1, priority=2)
    (line,) = claimer.queue(1, tenant="eve", deadline=4e9, priority=-1)
    assert claimer.claim() == {
        video.id: JobPriority("ada", 3, JobClass.INTERACTIVE, head_start=72),
        line.id: JobPriority("eve", 1, JobClass.BATCH, head_start=-36),
    }


def test_each_class_and_family_has_its_own_slots_and_gets_them_back(claimer):
    for fields in ({"deadline": 4e9}, {}, {"family": "y"}):
        first, second, third, _ = claimer.queue(4, **fields)
        assert claimer.claim().keys() == {first.id, second.id}
        claimer.loop.free_slot(first)
        assert claimer.claim().keys() == {third.id}


def test_a_job_that_another_dispatcher_claims_first_costs_no_slot(claimer, monkeypatch):
    claim_turn = claimer.storage.jobs.claim_turn

    def come_second(turn, owner, *rest):
        claim_turn(turn, "another", *rest)
        return claim_turn(turn, owner, *rest)

    monkeypatch.setattr(claimer.storage.jobs, "claim_turn", come_second)
    claimer.queue(2)
    assert claimer.claim() == {}
    assert claimer.loop.free_slots()[JobClass.INTERACTIVE] == {"x": 2, "y": 2}
