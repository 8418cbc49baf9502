"""Publishing the work of live jobs from the job table."""

import pytest

from deployments.autoscaling.publisher import LiveWorkPublisher
from deployments.config.settings import QueueArgs
from deployments.jobs.db.database import open_database
from deployments.jobs.live import LiveJobs
from deployments.jobs.records import Claim
from deployments.jobs.store import JobStore
from tests.support.deployments.jobs.samples import claim, create
from tests.support.deployments.pending_work import LINES, WORK
from tests.support.receipts import receipt


@pytest.fixture
def database(tmp_path):
    return open_database(f"sqlite:///{tmp_path / 'jobs.sqlite'}")


@pytest.fixture
def store(database):
    return JobStore(database, QueueArgs())


@pytest.fixture
def told():
    return {}


def test_times_of_completed_jobs_predict_live_ones(database, store, told):
    create(store, work=WORK)
    store.finish(Claim.of(claim(store)), {}, LINES, None)
    for _ in range(3):
        create(store, work=WORK)
    job = Claim.of(claim(store))
    store.report(job, progress={"step": "draft", "done": 3, "total": 4}, receipts=LINES[:1])
    LiveWorkPublisher(LiveJobs(database), ["miniature"], told.__setitem__).publish()
    waiting, at_work = sorted(told["miniature"], key=lambda group: group.jobs, reverse=True)
    assert (waiting.jobs, at_work.jobs) == (2, 1)
    assert waiting.seconds == {"text_encoder": pytest.approx(0.2), "denoiser": pytest.approx(16.0), "refiner": pytest.approx(4.0)}
    assert at_work.seconds == {"denoiser": pytest.approx(2.0), "refiner": pytest.approx(2.0)}


def test_a_family_without_a_completed_job_has_no_record(database, store, told):
    publisher = LiveWorkPublisher(LiveJobs(database), ["miniature", "ltx2"], told.__setitem__)
    publisher.publish()
    for _ in range(2):
        create(store, work=WORK)
    publisher.publish()
    assert told == {}  # so that Serve counts, from the first job on
    store.finish(Claim.of(claim(store)), {}, LINES, None)
    publisher.publish()
    assert list(told) == ["miniature"] and told["miniature"][0].seconds["denoiser"] == pytest.approx(8.0)


def test_a_family_without_live_jobs_has_an_empty_record(database, store, told):
    create(store, work=WORK)
    store.finish(Claim.of(claim(store)), {}, LINES, None)
    LiveWorkPublisher(LiveJobs(database), ["miniature"], told.__setitem__).publish()
    assert told == {"miniature": ()}


def test_each_completed_job_is_learned_from_once(database, store, told):
    publisher = LiveWorkPublisher(LiveJobs(database), ["miniature"], told.__setitem__)
    for seconds in (8.0, 800.0):
        create(store, work=WORK)
        store.finish(Claim.of(claim(store)), {}, [receipt("draft", run_seconds=seconds)], None)
        for _ in range(50):
            publisher.publish()
    create(store, work=WORK)
    publisher.publish()
    (group,) = told["miniature"]
    assert group.seconds["denoiser"] == pytest.approx(8.0 + 0.05 * 792.0)


def test_a_shared_process_has_the_work_of_its_stages_in_all_models(database, store, told):
    for family in "ab":
        create(store, work=WORK, family=family)
        store.finish(Claim.of(claim(store, families=[family])), {}, LINES, None)
    for family in "ab":
        create(store, work=WORK, family=family)
    shared_apps = {f"{family}.{stage}": "pool" for family in "ab" for stage in ("text_encoder", "refiner")}
    LiveWorkPublisher(LiveJobs(database), ["a", "b"], told.__setitem__).publish(shared_apps)
    assert told["a"][0].seconds == pytest.approx({"denoiser": 8.0, "pool.stages": 2.1})
    for family, group in zip("ab", told["pool"], strict=True):
        assert group.seconds == pytest.approx({f"{family}.denoiser": 8.0, "stages": 2.1})
