"""An event loop waits for the database with a limit, and what it has given up is not written later."""

import asyncio
import threading

import pytest

from aiprod_components.errors import DatabaseUnavailableError
from deployments.config.settings import ApiArgs
from deployments.jobs.db.threads import THREADS, in_database_thread
from deployments.storage.stores import open_storage
from tests.support.deployments.stages_here import new_job


def test_calls_that_hang_end_with_an_error_hold_up_no_other_pool_and_write_nothing_later(tmp_path):
    jobs = open_storage(ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})).jobs
    answers, ended, job = threading.Event(), threading.Semaphore(0), new_job(1)
    begun = []

    def create_late():
        begun.append(1)
        answers.wait()
        try:
            jobs.create(job)
        finally:
            ended.release()

    async def run():
        errors = await asyncio.gather(*(in_database_thread(create_late, seconds=1.1) for _ in range(50)), return_exceptions=True)
        return {type(error) for error in errors}, await asyncio.to_thread(str, "free")

    try:
        assert asyncio.run(run()) == ({DatabaseUnavailableError}, "free")
    finally:
        answers.set()
    assert 0 < len(begun) <= THREADS and all(ended.acquire(timeout=60) for _ in begun)
    assert jobs.get(job.id) is None


def test_a_calls_own_error_reaches_its_caller():
    with pytest.raises(ZeroDivisionError):
        asyncio.run(in_database_thread(divmod, 1, 0))


def test_a_call_may_be_given_more_time_than_others(monkeypatch):
    """As analytics are, which read many rows."""
    monkeypatch.setattr("deployments.jobs.db.threads.WAIT_SECONDS", 0.01)
    assert asyncio.run(in_database_thread(threading.Event().wait, 0.2, seconds=60)) is False
