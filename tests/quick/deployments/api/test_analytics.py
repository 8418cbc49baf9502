"""`GET /v1/analytics`: who sees whose figures, over which days, and what is not understood"""

from typing import Any

from deployments.jobs.records import Claim
from testbed.servers.api import Api
from tests.support.deployments.api.fixtures import MakeApi

RECEIPT = {
    "step": "draft", "stage": "denoiser", "replica": "a", "queued_seconds": 0.5, "run_seconds": 90.0, "gpus": 2,
    "cache_hit": False, "attempt": 1,
}  # fmt: skip


def make(api: Api, key: str | None = None) -> None:
    api.client(key).post("/v1/videos", json={"prompt": "a red ball"})
    assert api.storage.jobs.finish(Claim.of(api.claim()), {"files": {"video": ["video/mp4", 3]}}, [RECEIPT], 3600)


def told(api: Api, key: str | None = None, **query: Any) -> dict[str, Any]:
    answer = api.client(key).get("/v1/analytics", params=query)
    assert answer.status_code == 200, answer.text
    return answer.json()


def test_figures_are_told_in_money_where_a_gpu_hour_has_a_price(make_api: MakeApi) -> None:
    api = make_api(analytics={"gpu_hour_price": 4.0})
    make(api)
    found = told(api, days=2)
    assert [day["completed"] for day in found["days"]] == [0, 1] and found["until"] == found["days"][-1]["day"]
    (usage,) = found["usage"]
    assert (usage["tenant"], usage["family"], usage["jobs"]) == ("local", "miniature", 1)
    assert (usage["replica_seconds"], usage["gpu_seconds"], usage["money"]) == (90.0, 180.0, 0.2) and usage["cost"] > 0
    ran = {"count": 1, "p50_seconds": 90.0, "p95_seconds": 90.0}
    waited = {"count": 1, "p50_seconds": 0.5, "p95_seconds": 0.5}
    assert found["families"][0]["stages"] == [{"stage": "denoiser", "ran": ran, "cache_hits": 0, "waited": waited}]
    assert found["failures"] == [] and len(told(api)["days"]) == 30


def test_an_admin_sees_all_tenants_and_others_their_own(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    ada, bob = api.key("ada"), api.key("bob")
    make(api, ada)
    make(api, bob)
    seen = {key: told(api, key) for key in (ada, bob, api.key("ops", "read", "admin"))}
    assert [found["tenant"] for found in seen.values()] == ["ada", "bob", None]
    assert [[usage["tenant"] for usage in found["usage"]] for found in seen.values()] == [["ada"], ["bob"], ["ada", "bob"]]
    assert [found["days"][-1]["completed"] for found in seen.values()] == [1, 1, 2]


def test_a_key_that_does_not_read_is_refused(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    answers = [api.client(key).get("/v1/analytics") for key in (None, api.key("ada", "write"), api.key("ops", "admin"))]
    assert [answer.status_code for answer in answers] == [401, 403, 403]
    assert "lacks the scope read" in answers[2].json()["detail"]


def test_days_that_cannot_be_looked_back_on_are_told(api: Api) -> None:
    for days in ("0", "401", "-1", "x", ""):
        answer = api.client().get("/v1/analytics", params={"days": days})
        error = answer.json()["error"]
        assert (answer.status_code, error["param"]) == (400, "days") and f"got {days!r}" in error["message"], error
        assert days != "401" or "less than or equal to 400" in error["message"]


def test_a_past_month_has_its_own_days_and_jobs(api: Api) -> None:
    make(api)
    found = told(api, since="2020-11-01", until="2020-11-30")
    assert (found["since"], found["until"], found["usage"]) == ("2020-11-01", "2020-11-30", [])
    assert told(api, until="2020-11-30", days=30) == found
    assert told(api, since=told(api)["since"])["usage"] != []


def test_a_period_that_cannot_be_is_refused_by_its_field(api: Api) -> None:
    fields = {
        "since=2020-12-01&until=2020-11-01": "since",
        "since=2000-01-01": "since",
        "since=november": "since",
        "since=2020-11-01&days=30": "days",
        "until=0001-01-01": "until",
    }
    for query, field in fields.items():
        answer = api.client().get(f"/v1/analytics?{query}")
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, field), query
