"""Reports of usage for a period, by tenant, key and end user."""

import asyncio
import csv
import io
import threading
from dataclasses import replace
from datetime import datetime

import pytest

from deployments.jobs import usage
from deployments.jobs.analytics import record_ended
from deployments.service.reports.query_queue import ReportQueue
from tests.support.deployments.api.asking import SMALL
from tests.support.receipts import receipt

NOVEMBER = {"since": "2025-11-01", "until": "2025-11-30"}
HALF_AN_HOUR = receipt("draft", run_seconds=1800.0, gpus=2)


def end_at(site, time, tenant="ada", **fields):
    job = site.jobs.get(site.queued(tenant, **fields))
    ended = replace(job, status="completed", completed_at=datetime.fromisoformat(time).timestamp())
    with site.storage.database.write() as connection:
        record_ended(connection, [replace(ended, receipts=[HALF_AN_HOUR] * 2)])


def test_a_request_counts_for_its_key_and_user_also_once_its_video_is_deleted(site):
    client = site.client_of("ada")
    video = client.post("/v1/videos", json={**SMALL, "user": "u1"}).json()
    site.api.finish(site.api.claim(), receipts=[HALF_AN_HOUR, receipt("prompt", run_seconds=5.0)])
    client.delete(f"/v1/videos/{video['id']}")
    (key,) = site.storage.keys.list("ada")
    (row,) = site.get("usage")["data"]
    assert row == {
        "tenant": "ada",
        "key": key.id,
        "key_name": "test",
        "user": "u1",
        "completed": 1,
        "failed": 0,
        "cancelled": 0,
        "cost": pytest.approx(video["cost"], abs=1e-3),  # a video shows three decimals
        "replica_seconds": 1805.0,
        "gpu_seconds": 3600.0,
        "money": 2.0,
    }


def test_usage_is_grouped_by_keys_of_metadata_of_any_spelling(site):
    odd = 'a "key" $.with[0] marks'
    for metadata in ({"order": "1", odd: "x"}, {"order": "1", "\0": "a", "\ud800": "b"}, {"order": "2"}, {}):
        end_at(site, "2025-11-05T12:00Z", shown={"prompt": "a ball", "metadata": metadata})
    rows = site.get("usage", **NOVEMBER, group_by="metadata.order")["data"]
    assert [(row["metadata.order"], row["completed"], row["gpu_seconds"]) for row in rows] == [
        (None, 1, 7200),
        ("1", 2, 14400),
        ("2", 1, 7200),
    ]
    rows = site.get("usage", **NOVEMBER, group_by=f"metadata.order,metadata.{odd}")["data"]
    assert [(row["metadata.order"], row[f"metadata.{odd}"]) for row in rows] == [(None, None), ("1", None), ("1", "x"), ("2", None)]


def test_a_period_has_exactly_the_jobs_that_ended_in_it(site):
    times = ("10-31T23:59:59.9", "11-01T00:00", "11-30T23:59:59.9", "12-01T00:00")
    for time in times:
        end_at(site, f"2025-{time}Z", end_user=time)
    for since, until, expected in (
        ("2025-11-01", "2025-11-30", times[1:3]),
        ("2025-11", "2025-11", times[1:3]),
        ("1761955200", "2025-12-01T00:00", times[1:3]),
        ("2025-11-01T00:00+01:00", "2025-12-01T00:00+01:00", times[:2]),
        ("0001-01-01", "9999-12-31", times),
    ):
        report = site.get("usage", since=since, until=until)
        assert [(row["user"], row["money"]) for row in report["data"]] == [(time, 4.0) for time in expected]
    assert report["warnings"] and not site.get("usage")["warnings"]


def test_a_tenant_sees_its_own_usage_and_an_admin_that_of_all(site):
    for tenant, user in (("bob", "u1"), ("ada", "u1"), ("ada", None)):
        end_at(site, "2025-11-05T12:00Z", tenant, end_user=user)

    def count(client, group, **filters):
        report = client.get("/v1/usage", params={**NOVEMBER, "group_by": group, **filters}).json()
        return [(row[group], row["completed"]) for row in report["data"]]

    admin = site.client_of("bills", "read", "admin")
    assert count(admin, "tenant") == [("ada", 2), ("bob", 1)]
    assert count(admin, "user") == [(None, 1), ("u1", 2)]
    assert count(admin, "day", tenant="ada", user="u1") == [("2025-11-05", 1)]
    bob = site.client_of("bob")
    assert count(bob, "model") == [("miniature", 1)]
    assert bob.get("/v1/usage?tenant=ada").status_code == 403


def test_a_retried_job_costs_once_and_each_second_counts_once(site):
    site.failed(cost=7.0, receipts=[HALF_AN_HOUR])
    site.act("retry", all=True)
    site.act("cancel", all=True)
    site.act("retry", status="cancelled")
    site.api.finish(site.api.claim(), receipts=[HALF_AN_HOUR])
    (row,) = site.get("usage")["data"]
    assert (row["failed"], row["cancelled"], row["completed"]) == (1, 1, 1)
    assert (row["cost"], row["replica_seconds"]) == (7.0, 3600.0)


def test_csv_keeps_any_user_in_one_cell_and_has_no_formula(site):
    cells = {'Zoë, "the"\r\n猫;=1': 'Zoë, "the"\r\n猫;=1', "=1+1": "'=1+1", "\t@a": "'\t@a", None: ""}
    for user in cells:
        end_at(site, "2025-11-05T12:00Z", end_user=user)
    answer = site.operator.get("/v1/usage", params={**NOVEMBER, "format": "csv"})
    assert answer.headers["content-type"] == "text/csv; charset=utf-8"
    assert "earlier jobs are missing" in answer.headers["x-aiprod-warnings"]
    rows = csv.DictReader(io.StringIO(answer.text, newline=""))
    assert {row["user"]: row["money"] for row in rows} == dict.fromkeys(cells.values(), "4.0")


def test_what_cannot_be_reported_is_refused_by_name(site, monkeypatch):
    site.failed("ada")
    site.failed("bob")
    monkeypatch.setattr(usage, "MAX_ROWS", 1)
    for query, field in (
        ("since=2025-11-31", "since"),
        ("since=11/01/2025", "since"),
        ("since=1761011200000", "since"),
        ("since=2025-12&until=2025-11", "until"),
        ("groupby=model", "groupby"),
        ("format=xlsx", "format"),
        ("group_by=model,team", "group_by"),
        ("group_by=tenant", "group_by"),
    ):
        answer = site.operator.get(f"/v1/usage?{query}")
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, field), query


def test_a_tenants_many_reports_hold_up_anothers_only_once():
    queue = ReportQueue()
    made = []
    all_wait = threading.Event()

    def report(name):
        all_wait.wait()
        made.append(name)

    async def ask():
        reports = asyncio.gather(*(queue.run(report, name, tenant=name) for name in "aaab"))
        asyncio.get_running_loop().call_soon(all_wait.set)
        await reports

    asyncio.run(ask())
    assert "".join(made) == "abaa"
