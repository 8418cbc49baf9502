"""The operator's page and that of usage, on the real API."""

import csv
import threading
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from deployments.jobs import bulk
from testbed.servers.api import make_api
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.operating.fixtures import Site
from tests.support.deployments.playground.actions import LOOK, expect, press, violations
from tests.support.deployments.playground.fixtures import TIMEOUT
from tests.support.scripted import Answer, json_answer, problem
from tests.support.served import Server

MARKUP = "<b>a red ball</b>"
# The parts of the page that scroll sideways.
BEYOND = """() => [...document.querySelectorAll("html, .wide")]
  .filter(box => box.scrollWidth > box.clientWidth + 1).map(box => box.ariaLabel ?? "the page")"""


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
    site.answers = server.answers
    yield site
    server.stop()


def visit(open_page, site, name, key, **window):
    page = open_page(site.url, **window)
    page.locator("#api-key").fill(key)
    press(page, "Use this key")
    page.get_by_role("link", name=name, exact=True).click()
    return page


@pytest.mark.slow
def test_an_operator_retries_an_outages_jobs_cancels_a_tenants_and_pauses(open_page, site, monkeypatch):
    monkeypatch.setattr(bulk, "JOBS_PER_PAGE", 1)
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
    expect(page.locator(".health")).to_contain_text("Paused")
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


def assert_fits(page):
    for width in (1360, 920, 360):
        page.set_viewport_size({"width": width, "height": 740})
        assert page.evaluate(BEYOND) == [], width


def change_key(page, key):
    press(page, "API key set")
    page.locator("#api-key").fill(key)
    press(page, "Use this key")


def test_another_key_sees_nothing_of_the_previous_one_not_even_a_late_answer(open_page, site):
    page = visit(open_page, site, "Operator", site.secret)
    page.locator("#filter-user").fill("Zoë")
    page.keyboard.press("Enter")
    late = json_answer(site.get("usage", since="2025-01-01"))
    asked = threading.Event()
    released = threading.Event()

    def answer_late(received):
        del site.answers["GET /v1/usage"]
        asked.set()
        released.wait(TIMEOUT)
        return late

    site.answers["GET /v1/usage"] = answer_late
    page.get_by_role("link", name="Usage").click()
    assert asked.wait(TIMEOUT)
    with page.expect_event("requestfailed", lambda request: "/v1/usage" in request.url):
        change_key(page, site.api.key("carl"))
    released.set()
    expect(page.locator(".operator .hint")).to_have_text("No job ended on these days.")
    assert "Zoë" not in page.evaluate("JSON.stringify(sessionStorage)") + page.content()


@pytest.mark.slow
def test_a_revoked_key_takes_its_data_along_and_leaves_the_form(open_page, site):
    page = visit(open_page, site, "Videos", site.secret)
    page.get_by_label("What should happen?").fill("half a thought")
    page.get_by_role("link", name="Operator").click()
    expect(page.get_by_text(MARKUP)).to_have_count(2)
    site.answers["POST /v1/operator/pause"] = problem(401, "it was revoked", code="invalid_api_key")
    press(page, "Pause the queue")
    expect(page.get_by_role("dialog")).to_contain_text("revoked")
    assert page.get_by_text(MARKUP).count() == 0
    page.locator("#api-key").fill(site.api.key("ops"))
    press(page, "Use this key")
    expect(page.get_by_label("What should happen?")).to_have_value("half a thought")


@pytest.mark.slow
def test_an_id_leads_to_its_timeline_and_back_and_long_texts_fit_a_phone(open_page, site):
    job = site.failed("t" * 60, shown={"prompt": "p" * 900}, end_user="u" * 250)
    page = visit(open_page, site, "Operator", site.secret)
    ids = page.get_by_role("region", name="Jobs", exact=True).get_by_role("link")
    page.get_by_label("Job id").fill(job[6:12])
    page.keyboard.press("Enter")
    expect(ids).to_have_text([job[:14]])
    assert_fits(page)
    ids.click()
    expect(page.locator(".one-job .heading")).to_contain_text(job[:14])
    page.go_back()
    expect(page.get_by_label("Job id")).to_have_value(job[6:12])
    ids.click()
    page.get_by_role("link", name="Find among all jobs").click()
    expect(page.get_by_label("Job id")).to_have_value(job)
    page.get_by_role("link", name="Usage").click()
    expect(page.locator(".total")).to_be_visible()
    assert_fits(page)


def type_filter(page, label, text):
    page.get_by_role("textbox", name=label, exact=True).fill(text)
    page.keyboard.press("Enter")


def test_filters_take_what_the_table_shows_and_an_act_changes_only_what_was_confirmed(open_page, site):
    earlier = {site.queued("acme", pipeline="distilled") for _ in range(3)}
    page = visit(open_page, site, "Operator", site.secret, timezone_id="Asia/Tokyo")
    rows = page.get_by_role("region", name="Jobs", exact=True).locator("tbody tr")
    type_filter(page, "Tenant", "Acme")
    type_filter(page, "Model", "miniature/distilled")
    expect(rows).to_have_count(3)
    newest, *_, oldest = rows.locator(".time").all_inner_texts()
    assert datetime.fromisoformat(oldest).replace(tzinfo=ZoneInfo("Asia/Tokyo")).timestamp() in {
        job["created_at"] for job in site.get("operator/jobs", tenant="acme")["data"]
    }
    type_filter(page, "Since", oldest)
    with page.expect_response(lambda answer: "until=" in answer.url):
        type_filter(page, "Until", newest)
    expect(rows).to_have_count(3)
    with page.expect_response(lambda answer: "since=" in answer.url and "until=" not in answer.url):
        type_filter(page, "Until", "")
    press(page, "Cancel all that match")
    expect(page.get_by_role("dialog")).to_contain_text("Cancel 3 jobs?")
    site.queued("acme", pipeline="distilled")
    press(page, "Cancel 3 jobs")
    expect(page.locator(".outcome")).to_have_text("3 jobs cancelled.")
    assert site.listed(status="cancelled") == earlier

    press(page, "Retry all that match")
    press(page, "Retry 3 jobs")
    expect(page.locator(".outcome")).to_have_text("3 jobs retried.")
    acts = page.get_by_role("region", name="Acts", exact=True).locator("tbody tr")
    expect(acts).to_have_count(2)
    acts.first.locator("summary").click()
    assert set(acts.first.get_by_role("link").all_inner_texts()) == {job[:14] for job in earlier}
    type_filter(page, "Tenant", "")
    type_filter(page, "Key id", site.key.id[:8])
    expect(page.get_by_role("region", name="Jobs of all tenants")).to_contain_text("There are none.")


def test_errors_go_when_their_cause_has_gone(open_page, site):
    page = visit(open_page, site, "Operator", site.secret)
    expect(page.get_by_role("region", name="Jobs", exact=True)).to_be_visible()
    for path in ("videos", "graph", "operator/status", "operator/jobs"):
        site.answers[f"GET /v1/{path}"] = Answer(b"Path not found", 404)  # as Serve's proxy answers while it starts
    page.evaluate(LOOK)
    expect(page.locator(".banner.alert")).to_contain_text("404")
    site.answers.clear()
    page.evaluate(LOOK)
    expect(page.locator(".alert")).to_have_count(0)

    page.get_by_role("link", name="Usage").click()
    page.get_by_label("First day").fill("2100-01-01")
    expect(page.locator(".alert")).to_contain_text("“Last day” must be later than “First day”")
    page.get_by_label("First day").fill("2025-01-01")
    site.answers["GET /v1/usage"] = problem(429, "slow down", code="rate_limited")
    press(page, "Download CSV")
    expect(page.locator(".over .alert")).to_have_text("slow down")
    site.answers.clear()
    page.get_by_label("First day").fill("2025-01-02")
    expect(page.locator(".total")).to_be_visible()
    expect(page.locator(".alert")).to_have_count(0)
