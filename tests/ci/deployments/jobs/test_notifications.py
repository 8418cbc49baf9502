"""Test that PostgreSQL notifies listeners of changes to jobs, also after their connection was cut."""

import asyncio
from dataclasses import replace

import pytest
from sqlalchemy import text

from aiprod_components.errors import DatabaseUnavailableError
from deployments.config.settings import ApiArgs, QueueArgs
from deployments.dispatcher import claim_loop
from deployments.dispatcher import dispatcher as dispatching
from deployments.jobs.db import notifications
from deployments.jobs.db.database import open_database
from deployments.jobs.db.notifications import CHANGED_CHANNEL, QUEUED_CHANNEL, Listener
from deployments.jobs.records import Claim
from deployments.jobs.store import JobStore
from deployments.service import watcher
from testbed.servers.api import make_api
from tests.support.deployments.jobs.samples import LEASE, claim, create
from tests.support.deployments.stages_here import Stages, ask, ended, working


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.01)


def only_listens(claims):
    return claims.listener.is_listening and not claims._may_find_jobs


def test_what_a_client_would_see_is_announced_and_a_cut_connection_is_made_anew(postgres, monkeypatch):
    monkeypatch.setattr(notifications, "RECONNECT_SECONDS", 0.01)
    database = open_database(postgres.create_database("announced"))  # other tests' notifications may still be on their way
    store, heard = JobStore(database, QueueArgs()), {QUEUED_CHANNEL: [], CHANGED_CHANNEL: []}

    async def run():
        for channel, payloads in heard.items():
            Listener(database, channel, payloads.append).start()
        await until(lambda: all(heard.values()))
        job = create(store)
        held = Claim.of(claim(store))
        assert store.pin(held, "weights") and store.heartbeat([held], LEASE)
        assert store.report_all({held: ({}, [])})
        await until(lambda: len(heard[CHANGED_CHANNEL]) == 2 and len(heard[QUEUED_CHANNEL]) == 2)
        assert store.release(held)
        await until(lambda: len(heard[CHANGED_CHANNEL]) == 3 and len(heard[QUEUED_CHANNEL]) == 3)
        assert store.cancel(job.tenant, job.id)
        await until(lambda: len(heard[CHANGED_CHANNEL]) == 4)
        with database.write() as connection:
            connection.execute(text("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'"))
        await until(lambda: len(heard[CHANGED_CHANNEL]) == 5 and len(heard[QUEUED_CHANNEL]) == 4)
        return job.id

    job_id = asyncio.run(run())
    database.close()
    assert heard == {QUEUED_CHANNEL: [None, "", "", None], CHANGED_CHANNEL: [None, job_id, job_id, job_id, None]}


def test_a_job_is_claimed_and_its_end_is_seen_without_a_poll_or_a_call(postgres, tmp_path, monkeypatch):
    for module in (watcher, claim_loop):
        monkeypatch.setattr(module, "FALLBACK_POLL_SECONDS", 600)
    monkeypatch.setattr(dispatching, "SURVEY_SECONDS", 600)
    monkeypatch.setattr(dispatching, "POLL_SECONDS", 0.02)
    api = make_api(tmp_path, database=postgres.create_database("notified"))

    async def hold(order, stop):
        await until(lambda: api.service._watcher._listener.is_listening and not api.service._watcher._due)

    async def run():
        async with working(api.args, Stages(hold), monkeypatch) as dispatcher:
            await until(lambda: only_listens(dispatcher._claims))
            caller = await api.service.authenticate(None, scope="read")
            video_id = ask(dispatcher, 1)
            return await asyncio.wait_for(api.service.ended(video_id, caller=replace(caller, tenant="a")), 60)

    assert asyncio.run(run()).status == "completed"


@pytest.mark.parametrize("method", ["poll_queue", "claim_turn"])
def test_a_job_is_claimed_although_the_claim_after_its_notification_failed(method, postgres, tmp_path, monkeypatch):
    monkeypatch.setattr(claim_loop, "FALLBACK_POLL_SECONDS", 600)
    monkeypatch.setattr(dispatching, "SURVEY_SECONDS", 600)
    for pause in ("POLL_SECONDS", "RETRY_SECONDS"):
        monkeypatch.setattr(dispatching, pause, 0.02)
    args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path), "database": postgres.create_schema(method)})

    async def run():
        async with working(args, Stages(), monkeypatch) as dispatcher:
            await until(lambda: only_listens(dispatcher._claims))
            jobs = dispatcher.storage.jobs
            real = getattr(jobs, method)

            def away_once(*arguments):
                monkeypatch.setattr(jobs, method, real)
                raise DatabaseUnavailableError("away")

            monkeypatch.setattr(jobs, method, away_once)
            return await ended(dispatcher, ask(dispatcher, 1))

    assert asyncio.run(run()).status == "completed"
