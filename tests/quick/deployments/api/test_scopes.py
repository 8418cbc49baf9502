"""Walk every HTTP route with every scope, as a stranger to the tenant that owns all there is."""

import json
import re

from deployments.service.auth import SCOPES
from tests.support.deployments.api.asking import SMALL

LINKED = {f"GET /v1/videos/{{video_id}}/{route}" for route in ("content", "stream", "events")}
# Written here and not taken from the routes, so that a route with the wrong scope is noticed.
ROUTES = {
    None: {
        "GET /",
        "GET /playground/{name:path}",
        "GET /docs",
        "GET /docs/{name:path}",
        "GET /openapi.json",
        "GET /health",
        "GET /healthz",
        "GET /readyz",
    },
    "read": {
        *LINKED,
        "GET /v1/videos",
        "GET /v1/videos/{video_id}",
        "GET /v1/videos/{video_id}/request",
        "GET /v1/videos/{video_id}/uploads/{name}",
        "POST /v1/videos/{video_id}/links",
        "POST /v1/videos/wait",
        "POST /v1/videos/characters",
        "GET /v1/videos/characters/{character_id}",
        "GET /v1/images/{image_id}/content",
        "GET /v1/openrouter/videos/{video_id}",
        "GET /v1/openrouter/videos/{video_id}/content",
        "POST /v1/plans",
        "GET /v1/files",
        "GET /v1/files/{file_id}",
        "GET /v1/files/{file_id}/content",
        "GET /v1/batches",
        "GET /v1/batches/{batch_id}",
        "GET /v1/batches/{batch_id}/results",
        "GET /v1/models",
        "GET /v1/models/{model:path}",
        "GET /v1/model_info",
        "GET /v1/graph",
        "GET /v1/timelines",
        "GET /v1/timelines/{video_id}",
        "GET /v1/analytics",
        "GET /v1/usage",
        "GET /v1/names",
    },
    "write": {
        "POST /v1/videos",
        "POST /v1/videos/sync",
        "POST /v1/openrouter/videos",
        "POST /v1/videos/edits",
        "POST /v1/videos/extensions",
        "DELETE /v1/videos/{video_id}",
        "POST /v1/videos/{video_id}/cancel",
        "POST /v1/videos/{video_id}/remix",
        "POST /v1/videos/{video_id}/finish",
        "POST /v1/images/generations",
        "POST /v1/files",
        "DELETE /v1/files/{file_id}",
        "POST /v1/batches",
        "POST /v1/batches/{batch_id}/cancel",
    },
    "metrics": {"GET /metrics"},
    "operator": {
        "GET /v1/operator/status",
        "GET /v1/operator/jobs",
        "GET /v1/operator/jobs/{video_id}",
        "GET /v1/operator/log",
        "POST /v1/operator/cancel",
        "POST /v1/operator/retry",
        "POST /v1/operator/pause",
        "DELETE /v1/operator/pause",
        "POST /v1/operator/drain",
        "DELETE /v1/operator/drain",
    },
}
NEEDS = {route: scope for scope, routes in ROUTES.items() for route in routes}
SHOW_PROMPTS = {
    "GET /v1/operator/jobs",
    "GET /v1/operator/jobs/{video_id}",
    "GET /v1/videos/{video_id}",
}
REACH_OTHERS = {*SHOW_PROMPTS, "GET /v1/openrouter/videos/{video_id}", "GET /v1/timelines/{video_id}", "POST /v1/videos/{video_id}/cancel"}
KEYS = [*({scope} for scope in SCOPES), set(SCOPES) - {"operator"}, set(SCOPES)]
OWNER = "zanzibar"
PROMPT = "a red ball in timbuktu"


def fill(api):
    """Give the owner a finished video, a file and a batch. Return their ids, and a link's token."""
    owner = api.client(api.key(OWNER))
    body = {**SMALL, "prompt": PROMPT}
    video = owner.post("/v1/videos", json=body).json()["id"]
    api.finish(api.claim())
    line = json.dumps({"custom_id": "1", "method": "POST", "url": "/v1/videos", "body": body})
    upload = {"file": (f"{PROMPT}.jsonl", line)}
    file = owner.post("/v1/files", data={"purpose": "batch"}, files=upload).json()["id"]
    batch = owner.post("/v1/batches", json=batch_of(file)).json()["id"]
    link = owner.post(f"/v1/videos/{video}/links").json()["video"]
    ids = {"video_id": video, "image_id": video, "file_id": file, "batch_id": batch}
    return ids, link.partition("token=")[2]


def batch_of(file):
    return {"input_file_id": file, "endpoint": "/v1/videos", "completion_window": "24h"}


def walk(api, ids, *, key=None, token=None):
    """Ask every route for the owner's things. Yield the route, with HEAD as GET, and its answer."""
    derived = {"prompt": "mine", "video": {"id": ids["video_id"]}}
    bodies = {
        "/v1/videos/wait": {"ids": [ids["video_id"]]},
        "/v1/videos/edits": derived,
        "/v1/videos/extensions": {**derived, "seconds": 1},
        "/v1/batches": batch_of(ids["file_id"]),
    }
    with api.client(key) as client:
        for route in api.app.routes:
            path = re.sub(r"{(\w+).*?}", lambda name: ids.get(name[1], "miniature"), route.path)
            for method in route.methods:
                body = bodies.get(path, {}) if method == "POST" else None
                answer = client.request(method, path, json=body, params=token and {"token": token})
                yield f"{method.replace('HEAD', 'GET')} {route.path}", answer


def test_every_route_with_every_scope(make_api):
    api = make_api(keys=True)
    ids, _ = fill(api)
    for scopes in KEYS:
        is_operator = "operator" in scopes
        granted = scopes | {"read", "admin"} if is_operator else scopes
        for route, answer in walk(api, ids, key=api.key("stranger", *scopes)):
            case = (route, scopes, answer.text[:200])
            if NEEDS[route] not in (None, *granted):
                assert answer.status_code == 403, case
                continue
            assert answer.status_code not in (401, 403, 500), case
            sent = f"{answer.request.url} {answer.request.content}"
            if any(each in sent for each in ids.values()) and route != "POST /v1/videos/wait":
                assert (answer.status_code != 404) == (is_operator and route in REACH_OTHERS), case
            assert PROMPT not in answer.text or (is_operator and route in SHOW_PROMPTS), case
            assert OWNER not in answer.text or "admin" in granted, case


def test_every_route_without_a_key_and_with_a_link(make_api):
    api = make_api(keys=True)
    ids, token = fill(api)
    refused = {route: answer.status_code == 401 for route, answer in walk(api, ids)}
    assert refused == {route: scope is not None for route, scope in NEEDS.items()}
    statuses = {**dict.fromkeys(LINKED, 403), "GET /v1/videos/{video_id}/content": 200}
    for route, answer in walk(api, ids, token=token):
        assert NEEDS[route] is None or answer.status_code == statuses.get(route, 401), route
