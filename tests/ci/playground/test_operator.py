"""The operator's page and that of usage, on the real API."""

import csv

import pytest

from deployments.jobs import bulk
from testbed.servers.api import make_api
from tests.support.api.databases import add_empty_database
from tests.support.operating.fixtures import Site
from tests.support.playground.actions import expect, violations
from tests.support.served import Server

MARKUP = "<b>a red ball</b>"


@pytest.fixture
def site(tmp_path):
    add_empty_database(tmp_path)
    site = Site(make_api(tmp_path, keys=True))
    for tenant in ("ada", "bob"):
        site.failed(tenant, "moderation_unavailable", shown={"prompt": MARKUP}, end_user="Zoë")
    site.failed("bob", "out_of_memory")
    server = Server(site.api)
    server.start()
    site.url = server.url
    yield site
    server.stop()


def press(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def visit(open_page, site, name, key):
    page = open_page(site.url)
    page.locator("#api-key").fill(key)
    press(page, "Use this key")
    page.get_by_role("link", name=name, exact=True).click()
    return page


def test_an_operator_retries_an_outages_jobs_cancels_a_tenants_and_pauses(open_page, site, monkeypatch):
    monkeypatch.setattr(bulk, "AT_ONCE", 1)
    page = visit(open_page, site, "Operator", site.secret)
    rows = page.get_by_role("region", name="Jobs", exact=True).locator("tbody tr")
    press(page, "List moderation_unavailable of miniature")
    expect(rows.locator(".cut")).to_have_text([MARKUP] * 2)
    press(page, "Retry moderation_unavailable of miniature")
    press(page, "Retry 2 jobs")
    expect(page.locator(".outcome")).to_have_text("2 jobs retried.")

    page.get_by_label("Error code").fill("")
    page.get_by_label("Tenant", exact=True).fill("ada")
    page.keyboard.press("Enter")
    expect(rows).to_have_count(1)
    press(page, "Cancel all that match")
    press(page, "Cancel 1 job")
    expect(rows).to_contain_text("Cancelled")

    press(page, "Pause the queue")
    expect(page.get_by_role("region", name="Acts", exact=True)).to_contain_text("Pause")
    status = site.get("operator/status")
    assert (status["paused"], [row["tenant"] for row in status["tenants"]]) == (True, ["bob"])
    assert violations(page, within=".operator") == []


def test_an_admin_downloads_the_usage_and_sees_no_jobs(open_page, site):
    page = visit(open_page, site, "Usage", site.api.key("bills", "read", "admin"))
    page.get_by_label("First day").fill("2025-01-01")
    page.get_by_role("checkbox", name="Tenant").uncheck()
    expect(page.locator(".operator tbody tr")).to_have_count(3)
    with page.expect_download() as download:
        press(page, "Download CSV")
    rows = csv.DictReader(download.value.path().read_text(encoding="utf-8-sig").splitlines())
    assert {row["user"]: row["failed"] for row in rows} == {"": "1", "Zoë": "2"}
    page.get_by_role("link", name="Operator").click()
    expect(page.locator(".operator .alert")).to_contain_text("scope operator")
