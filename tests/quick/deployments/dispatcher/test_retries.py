"""Test how the error that ends an attempt decides who retries, when, and whether the attempt counts."""

import asyncio

import pytest

from aiprod_components.errors import (
    DatabaseUnavailableError,
    MissingArtifactError,
    ModeratorBusyError,
    ModeratorError,
    NotReadyError,
    StorageFullError,
    StoreRefusedError,
    StoreUnavailableError,
    UnavailableError,
    WeightsChangedError,
)
from aiprod_components.values import Finding
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.retry_rules import Retry, retry_after
from deployments.failures import is_transient
from deployments.scheduling.job_priority import JobClass
from tests.support.deployments import stages_here
from tests.support.deployments.stages_here import Stages, ask, ended, working

CONFIG = DispatcherConfig(refused_seconds=30)


@pytest.mark.parametrize(
    ("error", "retry"),
    [
        (UnavailableError("a replica is gone"), Retry(1.0, counts=True, in_same_attempt=True)),
        (MissingArtifactError("a kept result is gone"), Retry(1.0, counts=True, in_same_attempt=True)),
        (StoreRefusedError("403"), Retry(30.0, counts=True)),
        (WeightsChangedError("a rollout"), Retry(0.2, counts=False)),
        (StoreUnavailableError("503"), Retry(3.0, counts=False)),
        (DatabaseUnavailableError("read-only"), Retry(3.0, counts=False)),
        (NotReadyError("the database is away"), Retry(3.0, counts=False)),
        (StorageFullError("no room"), Retry(30.0, counts=True)),
        (ModeratorError("it is away"), Retry(1.0, counts=True, in_same_attempt=True)),
        (ModeratorBusyError("429", retry_after=60), Retry(60.0, counts=False, in_same_attempt=True)),
    ],
    ids=lambda value: type(value).__name__,
)
def test_each_cause_has_its_own_retry(error, retry):
    assert is_transient(error)
    assert retry_after(error, JobClass.INTERACTIVE, attempt=1, tries=0, config=CONFIG) == retry


def test_only_lost_work_counts_against_a_batch():
    errors = [kind("") for kind in (StoreRefusedError, StorageFullError, ModeratorError, UnavailableError)]
    assert [retry_after(error, JobClass.BATCH, attempt=1, tries=0, config=CONFIG).counts for error in errors] == [False, False, False, True]


def test_a_batch_tries_a_full_store_less_and_less_often():
    retries = [retry_after(StorageFullError(""), JobClass.BATCH, attempt=number, tries=0, config=CONFIG) for number in (1, 2, 99)]
    assert [retry.seconds for retry in retries] == [30, 60, 600]


def test_a_result_that_cannot_be_written_fails_its_job_and_frees_its_slot(tmp_path, monkeypatch):
    monkeypatch.setattr(stages_here, "FINDINGS", (Finding("cut", float("nan"), ""),))
    stages = Stages()
    stages.late_by = 1.0  # as from a replica, whose last report comes with the result

    async def work():
        async with working(ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path)), stages, monkeypatch, slots=1) as dispatcher:
            ids = [ask(dispatcher, number, seed=number) for number in range(2)]
            return [await ended(dispatcher, job) for job in ids]

    assert [(job.error["code"], "not finite" in job.error["message"]) for job in asyncio.run(work())] == [("internal", True)] * 2


async def away(order, stop):
    raise StoreUnavailableError("503")


async def silent(order, stop):
    await stop.wait()


@pytest.mark.parametrize(("act", "seconds", "code"), [(away, 4, "store_unavailable"), (silent, 1, "unavailable")])
def test_no_job_waits_beyond_max_wait_hours(act, seconds, code, tmp_path, monkeypatch):
    monkeypatch.setattr("deployments.dispatcher.dispatcher.SURVEY_SECONDS", 0.05)

    async def work():
        args = ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path))
        async with working(args, Stages(act), monkeypatch, max_wait_hours=seconds / 3600) as dispatcher:
            return await ended(dispatcher, ask(dispatcher, 1))

    assert asyncio.run(work()).error["code"] == code


def test_waits_grow_to_a_limit():
    def seconds(error, **tried):
        return retry_after(error, JobClass.INTERACTIVE, **{"attempt": 1, "tries": 0, **tried}, config=CONFIG).seconds

    assert [seconds(UnavailableError("gone"), tries=number) for number in range(5)] == [1.0, 3.0, 9.0, 27.0, 30.0]
    assert [seconds(WeightsChangedError("a rollout"), attempt=number) for number in (1, 2, 99)] == [0.2, 0.4, 3.0]
