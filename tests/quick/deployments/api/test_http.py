"""What holds for every route: methods, headers, and refusals by name."""

from typing import Any

from testbed.servers.api import Api
from tests.support.deployments.api.asking import NOBODY, SMALL, made
from tests.support.nobody import PLACE


def test_head_is_answered_wherever_get_is_with_the_same_headers(api: Api) -> None:
    client, video = api.client(), made(api)
    api.finish(api.claim())
    paths = [path.replace("{video_id}", video["id"]) for path, does in client.get("/openapi.json").json()["paths"].items() if "get" in does]
    for path in [*paths, "/", "/health", "/openapi.json"]:
        got, head = client.get(path), client.head(path)
        assert (head.status_code, head.content) == (got.status_code, b""), path
        if path != "/metrics":  # it counts, so its length changes
            assert head.headers == got.headers, path
    assert client.head(f"/v1/videos/{NOBODY}/events").status_code == client.head(f"/v1/videos/{NOBODY}/content").status_code == 404


def test_a_method_that_a_path_does_not_take_is_answered_with_those_that_it_takes(api: Api) -> None:
    allowed = {path: api.client().put(path).headers["allow"] for path in ("/v1/videos", f"/v1/videos/{NOBODY}", "/v1/plans", "/health")}
    assert list(allowed.values()) == ["GET, HEAD, POST", "DELETE, GET, HEAD", "POST", "GET, HEAD"]


def test_no_page_may_load_code_of_another_site_where_the_playground_keeps_a_key(api: Api) -> None:
    """FastAPI's own pages would."""
    client = api.client()
    assert [client.get(path).status_code for path in ("/redoc", "/docs/oauth2-redirect")] == [404, 404]
    for page in ("/", "/docs"):
        policy = client.get(page).headers["content-security-policy"]
        assert "default-src 'none'; script-src 'self';" in policy and "connect-src 'self';" in policy, page


def test_bad_input_is_refused_by_name(api: Api) -> None:
    video = {"id": made(api)["id"]}
    api.finish(api.claim())
    bad: list[tuple[str, dict[str, Any], str]] = [
        (f"/{video['id']}/remix", {}, "prompt"),
        (f"/{video['id']}/remix", {"prompt": "x", "size": "64x64"}, "size"),
        ("/edits", {"prompt": "x"}, "video"),
        ("/edits", {"prompt": "x", "video": 3}, "video"),
        ("/extensions", {"prompt": "x", "video": video}, "seconds"),
        ("/extensions", {"prompt": "x", "video": video, "seconds": 0}, "seconds"),
        ("", {**SMALL, "priority": 101}, "priority"),
        ("", {**SMALL, "webhook_url": f"http://{PLACE}/hook"}, "webhook_url"),  # which the operator has not allowed
        ("", {**SMALL, "input_reference": {"image_url": f"http://{PLACE}/a.png"}}, "input_reference.image_url"),
        ("", SMALL, "idempotency-key"),
    ]
    for path, body, param in bad:
        headers = {"idempotency-key": ""} if param == "idempotency-key" else {}
        answer = api.client().post(f"/v1/videos{path}", json=body, headers=headers)
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, param), answer.text
        assert answer.headers["content-type"] == "application/problem+json"
    nothing = api.client().post("/v1/videos/extensions", json={"video": video}).json()
    assert nothing["detail"] == "prompt and seconds are required"


def test_limits_of_a_page_are_told(api: Api) -> None:
    for query, param in (
        ({"limit": 0}, "limit"),
        ({"limit": 101}, "limit"),
        ({"limit": "x"}, "limit"),
        ({"order": "up"}, "order"),
        ({"status": "x"}, "status"),
    ):
        answer = api.client().get("/v1/videos", params=query)
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, param), query
