"""Pages of other sites call the API from a browser, as far as the operator allows them."""

from typing import Any

import pytest
from pydantic import ValidationError

from deployments.config.settings import ApiArgs
from tests.support.deployments.api.fixtures import MakeApi

APP = "https://app.example"


def preflight(origin: str, method: str = "POST", *headers: str) -> dict[str, str]:
    """The headers of a browser's question before it sends what a page wants to send."""
    asked = {"access-control-request-headers": ", ".join(headers)} if headers else {}
    return {"origin": origin, "access-control-request-method": method, **asked}


@pytest.mark.parametrize("origins", [[APP], ["*"]])
def test_a_page_may_send_its_key_and_read_all_that_is_answered(origins: list[str], make_api: MakeApi) -> None:
    api = make_api(keys=True, allowed_origins=origins)
    client, page = api.client(api.key("a")), {"origin": APP}
    for path in ("/v1/videos", "/v1/videos/video_1", "/v1/videos/video_1/events"):
        asked = client.options(path, headers=preflight(APP, "DELETE", "authorization", "content-type", "x-stainless-lang"))
        assert asked.status_code == 200 and asked.headers["access-control-allow-origin"] in (APP, "*"), asked.text
        assert "authorization" in asked.headers["access-control-allow-headers"]
    listed = client.get("/v1/videos", headers=page)
    assert (listed.headers["access-control-allow-origin"], listed.headers["access-control-expose-headers"]) == (
        APP if origins == [APP] else "*",
        "*",
    )


def test_a_page_can_read_errors_too(make_api: MakeApi, monkeypatch: pytest.MonkeyPatch) -> None:
    api = make_api(keys=True, allowed_origins=[APP])
    client, page = api.client(api.key("a")), {"origin": APP}
    monkeypatch.setattr(api.storage.jobs, "list", lambda *asked: 1 / 0)
    answers = [api.client().get("/v1/videos", headers=page), client.get("/v1/none", headers=page), client.get("/v1/videos", headers=page)]
    assert [(answer.status_code, answer.headers["access-control-allow-origin"]) for answer in answers] == [
        (401, APP),
        (404, APP),
        (500, APP),
    ]


@pytest.mark.parametrize("settings", [{}, {"keys": True}, {"allowed_origins": [APP]}, {"keys": True, "allowed_origins": [APP]}])
def test_pages_of_other_origins_are_told_what_the_operator_can_do(settings: dict[str, Any], make_api: MakeApi) -> None:
    api = make_api(**settings)
    refused = api.client().options("/v1/videos", headers=preflight("https://other.example"))
    assert refused.status_code == 403 and "access-control-allow-origin" not in refused.headers
    assert "'https://other.example'" in refused.json()["detail"] and "allowed_origins" in refused.json()["detail"]
    asked = api.client().get("/v1/videos", headers={"origin": "https://other.example"})
    assert asked.status_code == 401 and "access-control-allow-origin" not in asked.headers


def test_without_keys_allowed_pages_are_answered_on_this_machine(make_api: MakeApi) -> None:
    client = make_api(allowed_origins=["http://localhost:3000/"]).client()
    page = {"origin": "http://localhost:3000"}
    assert client.options("/v1/videos", headers=preflight(page["origin"])).status_code == 200
    assert client.get("/v1/videos", headers=page).headers["access-control-allow-origin"] == page["origin"]
    assert client.get("/v1/videos", headers={**page, "host": "other.example"}).status_code == 401


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"allowed_origins": ["*"]}, "keys: true"),
        ({"allowed_origins": ["app.example"], "keys": True}, "https://app.example"),
        ({"allowed_origins": ["https://app.example/page"]}, "without a path"),
    ],
)
def test_an_origin_that_cannot_be_one_is_refused_with_the_way_out(settings: dict[str, Any], said: str) -> None:
    with pytest.raises(ValidationError, match=said):
        ApiArgs.model_validate({"families": [{"name": "miniature"}], **settings})
