"""A query may have parameters of the client's own. Only a likely mistake is refused."""

import random

import pytest

from deployments.api.http.queries import is_misspelling
from tests.support.deployments.api.asking import made

OWN = "t=1&t=2&api-version=preview&_=17&utm_source=x&fbclid=y&v&state=z&order_id=7&cid=3&é=1&=1"


def test_every_route_answers_the_same_with_parameters_of_the_clients_own(api):
    with api.client() as client:
        for path, operations in api.app.openapi()["paths"].items():
            for method in operations:
                plain, with_own = (client.request(method, url) for url in (path, f"{path}?{OWN}"))
                assert with_own.status_code == plain.status_code, (path, with_own.text)
                assert plain.is_success or with_own.text == plain.text, path


@pytest.mark.parametrize(
    ("path", "name", "meant"),
    [
        ("videos", "limt", "limit"),
        ("videos", "Status", "status"),
        ("videos", "status[]", "status"),
        ("videos/video_1", "wiat", "wait"),
        ("videos/video_1/events", "preview", "previews"),
        ("usage", "groupBy", "group_by"),
        ("operator/jobs", "tennant", "tenant"),
    ],
)
def test_a_misspelt_parameter_is_refused_with_the_right_name(api, path, name, meant):
    error = api.client().get(f"/v1/{path}", params={name: 1}).json()["error"]
    assert error["param"] == name
    assert f"did you mean {meant}?" in error["message"]


def test_a_name_beside_the_one_that_it_resembles_is_the_clients_own(api):
    assert api.client().get("/v1/videos?limit=1&limbit=none&token=of-a-gateway").is_success


@pytest.mark.parametrize(
    "name", ["user", "User", "users", "user_id", "userId", "filter[user]", "metadata[order]", "metadata.order", "pipeline", "created_at"]
)
def test_a_list_refuses_a_filter_that_it_would_ignore(api, name):
    error = api.client().get("/v1/videos", params={name: "anna"}).json()["error"]
    assert error["param"] == name
    assert "status, model" in error["message"]


@pytest.mark.parametrize("name", ["user", "tenant", "since", "status", "seed", "dry_run", "wait"])
def test_every_route_takes_or_refuses_a_field_of_the_api(api, name):
    with api.client() as client:
        for path, operations in api.app.openapi()["paths"].items():
            for method, operation in operations.items():
                is_taken = any(each["name"] == name for each in operation.get("parameters", ()))
                if "x-scope" in operation and not is_taken:
                    assert client.request(method, path, params={name: 1}).json()["error"]["param"] == name, path


def test_a_query_may_repeat_itself_but_not_contradict_itself(api):
    video_id = made(api)["id"]
    assert api.client().get(f"/v1/videos/{video_id}?video_id={video_id}&wait=0&wait=0").is_success
    answer = api.client().get("/v1/videos?status=queued&status=failed")
    assert answer.json()["error"]["param"] == "status"


@pytest.mark.parametrize("name", ["dry_run", "dry-run", "dryRun", "tennant"])
def test_an_operators_filter_in_the_query_does_not_cancel_everything(api, name):
    path = f"/v1/videos/{made(api)['id']}"
    answer = api.client().post(f"/v1/operator/cancel?{name}=true", json={"all": True})
    assert answer.json()["error"]["param"] == name
    assert api.client().get(path).json()["status"] == "queued"


def test_a_misspelling_is_any_word_that_one_slip_makes():
    letters = "abc"
    chance = random.Random(1)
    for _ in range(2000):
        known, name = ("".join(chance.choices(letters, k=chance.randint(minimum, 5))) for minimum in (3, 0))
        cuts = [(known[:at], known[at:]) for at in range(len(known) + 1)]
        slips = {head + tail[1::-1] + tail[2:] for head, tail in cuts}
        slips |= {head + new + tail[gone:] for head, tail in cuts for new in ("", *letters) for gone in (0, 1)}
        assert is_misspelling(name, known) == (name in slips), (name, known)
