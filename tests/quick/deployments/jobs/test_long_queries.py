"""A long query stops when nobody waits for it, and the lists of jobs by their status need none."""

import asyncio
import threading

import pytest
from sqlalchemy import event, text

from aiprod_components.errors import CancelledError
from deployments.service.reports.query_queue import ReportQueue
from tests.support.deployments.jobs.samples import create, multiply

ENDLESS = text("WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n FROM numbers) SELECT count(*) FROM numbers")


def test_an_abandoned_report_stops_and_its_connection_serves_the_next(database):
    began, errors = threading.Event(), []

    def report(query):
        try:
            with database.read() as connection:
                began.set()
                return connection.scalar(query)
        except CancelledError as error:
            errors.append(error)

    async def abandon_and_ask():
        queue = ReportQueue()
        abandoned = asyncio.create_task(queue.run(report, ENDLESS, tenant="ada"))
        await asyncio.to_thread(began.wait)
        await asyncio.sleep(0.1)  # so that it is usually stopped amid its query, and not before
        abandoned.cancel()
        return await queue.run(report, text("SELECT 7"), tenant="ada")

    assert asyncio.run(abandon_and_ask()) == 7
    assert len(errors) == 1


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)  # which counts its instructions
@pytest.mark.parametrize("status", ["queued", "in_progress", "failed", "cancelled"])
def test_a_filter_by_status_does_not_read_the_ended_jobs(store, database, status):
    multiply(database, create(store), 2000)
    with database.write() as connection:
        connection.execute(text("UPDATE jobs SET status = 'completed'"))
    queued = create(store)
    hundreds = []
    event.listen(database.engine, "checkout", lambda sqlite, *_: sqlite.set_progress_handler(lambda: hundreds.append(1), 100))
    found, _ = store.list("ada", None, 20, "desc", status)
    assert [job.id for job in found] == [queued.id] * (status == "queued")
    assert len(hundreds) < 20  # a scan takes at least one instruction for each job
