"""Requests that are too many, and when to send them again."""

import asyncio

from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.api.fixtures import MakeApi


def test_too_many_requests_are_told_when_to_come_again(make_api: MakeApi) -> None:
    api = make_api(read_rate="3/minute")
    answers = [api.client().get("/v1/videos") for _ in range(4)]
    assert [answer.status_code for answer in answers] == [200, 200, 200, 429]
    assert 1 <= int(answers[-1].headers["retry-after"]) <= 60 and answers[-1].json()["error"]["code"] == "rate_limited"


def test_polling_does_not_use_up_the_rate_for_creating_but_planning_does(make_api: MakeApi) -> None:
    client = make_api(rate="3/hour").client()
    path = f"/v1/videos/{client.post('/v1/videos', json=SMALL).json()['id']}"
    assert {client.get(path).status_code for _ in range(5)} == {200}
    asked = [client.post(route, json=SMALL) for route in ("/v1/videos", "/v1/plans") * 2]
    assert [answer.status_code for answer in asked] == [200, 200, 429, 429]
    assert client.get(path).status_code == 200


def test_costly_reads_have_the_ordinary_rate_apart_from_creating(make_api: MakeApi) -> None:
    client = make_api(rate="1/hour").client()
    assert client.get("/v1/models").status_code == 200
    for name in ("models", "graph", "usage", "analytics", "timelines"):
        assert client.get(f"/v1/{name}").status_code == 429
    for name in ("videos", "batches", "files"):
        assert client.get(f"/v1/{name}").status_code == 200
    assert client.post("/v1/videos", json=SMALL).status_code == 200


def test_each_job_of_a_full_queue_may_be_polled_once_a_second(make_api: MakeApi) -> None:
    service = make_api(queue={"max_queued": 64}).service

    async def poll_for_a_minute():
        return [await service.authenticate(None, scope="read", is_poll=True) for _ in range(64 * 60)]

    assert all(asyncio.run(poll_for_a_minute()))


def test_a_full_queue_says_so_and_keeps_what_it_took(make_api: MakeApi) -> None:
    api = make_api(queue={"max_queued": 3})
    answers = [api.client().post("/v1/videos", json=SMALL) for _ in range(5)]
    assert [answer.status_code for answer in answers] == [200, 200, 200, 429, 429]
    assert answers[3].json()["error"]["code"] == "queue_full" and 1 <= int(answers[3].headers["retry-after"]) <= 120
    api.claim()
    assert api.client().post("/v1/videos", json=SMALL).status_code == 200


def test_a_quota_that_is_used_up_is_not_asked_again_by_itself(make_api: MakeApi) -> None:
    api = make_api(queue={"max_cost_per_day": 1e-9})
    refused = api.client().post("/v1/videos", json=SMALL)
    assert (refused.status_code, refused.json()["error"]["code"]) == (429, "quota_exceeded")
    assert (refused.headers["retry-after"], refused.headers["x-should-retry"]) == ("120", "false")
