"""Clients that poll are told how long to pause, and can let a GET wait."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from aiprod_components.errors import RateLimitedError
from deployments.api.http.poll_hint import poll_after
from deployments.service import videos as service
from deployments.service.auth import Caller
from tests.support.deployments.api.asking import NOBODY, made


@pytest.mark.parametrize(
    ("age", "progress", "place", "seconds"),
    [(0, 0, 1, 0.5), (0, 0, 1000, 10), (100, 0, 1, 10), (100, 50, None, 10), (95, 95, None, 0.5), (9999, 0, 5, 30), (9999, 100, None, 0.5)],
)
def test_the_pause_follows_the_expected_wait(age, progress, place, seconds):
    assert poll_after({"created_at": 0, "progress": progress, "queue_position": place}, now=float(age)) == pytest.approx(seconds)


def test_a_get_that_waits_answers_when_the_job_has_ended(api):
    video = made(api)
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(api.client().get, f"/v1/videos/{video['id']}?wait=60")
        api.finish(api.claim())
        assert waiting.result().json()["status"] == "completed"


def test_a_get_that_has_waited_in_vain_answers_the_status_and_frees_its_place(api, monkeypatch):
    monkeypatch.setattr(service, "MAX_STREAMS", 1)
    path = f"/v1/videos/{made(api)['id']}?wait=0.05"
    assert [api.client().get(path).json()["status"] for _ in range(2)] == ["queued"] * 2


def test_an_ingress_that_all_tenants_together_have_filled_refuses_streams(api):
    full = service.VideoService(api.args, api.reader, api.storage, service.Dispatchers(None, None, None), max_streams=2)
    first, second, third = (Caller(tenant, frozenset()) for tenant in "abc")
    with full.reserve_stream(first):
        with full.reserve_stream(second), pytest.raises(RateLimitedError, match="holds 2 streams"), full.reserve_stream(third):
            pass
        with full.reserve_stream(third):
            pass


@pytest.mark.parametrize(("wait", "status"), [("-1", 400), ("301", 400), ("nan", 400), ("soon", 400), ("60", 404)])
def test_what_cannot_be_waited_for_is_refused_at_once(api, wait, status):
    assert api.client().get(f"/v1/videos/{NOBODY}?wait={wait}").status_code == status
