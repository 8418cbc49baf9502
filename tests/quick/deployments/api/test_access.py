"""Check who gets in with which key, and whose videos they see."""

import json

import pytest
from fastapi.testclient import TestClient

from aiprod_components.errors import ConfigError
from deployments.api.local_clients import check_exposure
from deployments.dispatcher.job_planner import plan_job
from deployments.messages.weights import WeightFingerprints
from testbed.servers.api import READER, Api
from testbed.servers.api import make_api as start_api
from tests.support.bodies import image_url, picture
from tests.support.deployments.api.asking import NOBODY, SMALL
from tests.support.deployments.api.fixtures import MakeApi


def test_a_key_is_no_other_tenant_s(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    ids = {api.client(api.key(t)).post("/v1/videos", json=SMALL, headers={"idempotency-key": "k"}).json()["id"] for t in ("a", "b")}
    assert len(ids) == 2


def test_nobody_gets_in_without_a_key_that_holds(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    good = api.key("a")
    _, revoked = api.storage.keys.create("a", "gone", ("read",), None)
    api.storage.keys.revoke(revoked.id)
    routes = [
        ("POST", "/v1/videos"),
        *(("GET", path) for path in ("/v1/videos", "/v1/models", f"/v1/videos/{NOBODY}/content", "/v1/graph")),
    ]
    for method, path in routes:
        for headers in ({}, {"authorization": "Bearer ap_wrong"}, {"authorization": good}, {"authorization": f"Basic {good}"}):
            answer = api.client().request(method, path, headers=headers)
            assert (answer.status_code, answer.json()["error"]["code"]) == (401, "invalid_api_key"), (path, headers)
            assert answer.headers["www-authenticate"] == "Bearer"
    assert api.client(good).get("/v1/models").status_code == 200
    assert api.client().get("/healthz").status_code == api.client().get("/readyz").status_code == 200


def test_without_keys_strangers_machines_get_nothing(api: Api) -> None:
    for host, status in (("127.0.0.1", 200), ("::1", 200), ("::ffff:127.0.0.1", 200), ("192.0.2.7", 401), ("testclient", 401)):
        client = TestClient(api.app, client=(host, 5000), base_url="http://127.0.0.1")
        assert client.get("/v1/videos").status_code == status, host
        assert client.get("/healthz").status_code == 200


def test_without_keys_a_proxy_lets_no_stranger_in(api: Api) -> None:
    for headers in (
        {"x-forwarded-for": "192.0.2.7"},
        {"x-forwarded-for": "127.0.0.1, 192.0.2.7:4711"},
        {"x-real-ip": "2001:db8::7"},
        {"forwarded": 'for=127.0.0.1;proto=http, For="[2001:db8::7]:4711"'},
        {"forwarded": "for=unknown"},
    ):
        answer = api.client().get("/v1/videos", headers=headers)
        assert answer.status_code == 401 and "keys: true" in answer.json()["detail"], headers
    own = {"x-forwarded-for": "127.0.0.1, ::1", "x-real-ip": "127.0.0.1:4711", "forwarded": 'for="[::1]:4711";host=localhost'}
    assert api.client().get("/v1/videos", headers=own).status_code == 200


def test_without_keys_the_api_is_not_opened_to_others_by_rays_haproxy(monkeypatch: pytest.MonkeyPatch) -> None:
    """It hides who asks."""
    check_exposure(needs_keys=False)
    monkeypatch.setenv("RAY_SERVE_ENABLE_HA_PROXY", "1")
    check_exposure(needs_keys=True)
    with pytest.raises(ConfigError, match="keys: true"):
        check_exposure(needs_keys=False)


def test_a_restart_without_the_option_keeps_tenants_apart(tmp_path):
    first = start_api(tmp_path, keys=True)
    acme, other = first.key("acme"), first.key("other")
    api = start_api(tmp_path)
    assert api.client(acme).post("/v1/videos", json=SMALL).is_success
    assert api.client(other).get("/v1/videos").json()["data"] == []
    assert api.client().get("/v1/videos").status_code == 401


def test_keys_that_are_all_revoked_or_expired_still_close_the_server_until_they_are_cleared(tmp_path):
    keys = start_api(tmp_path).storage.keys
    keys.revoke(keys.create("acme", "", ["read"], None)[1].id)
    keys.create("acme", "", ["read"], -1)
    running = start_api(tmp_path)
    assert running.client().get("/v1/videos").status_code == 401
    keys.clear()
    assert running.client().get("/v1/videos").status_code == 401
    assert start_api(tmp_path).client().get("/v1/videos").status_code == 200


def test_a_key_that_is_made_while_the_server_runs_is_its_tenants_at_once(api):
    assert api.client().post("/v1/videos", json=SMALL).is_success
    assert api.client(api.key("acme")).get("/v1/videos").json()["data"] == []
    assert api.client().get("/v1/videos").status_code == 401


def test_a_running_server_notices_a_first_key_that_nobody_sends(api, monkeypatch):
    monkeypatch.setattr("deployments.service.auth.KEY_CHECK_SECONDS", 0)
    monkeypatch.setattr("deployments.service.auth.KEY_CHECK_TIMEOUT", 60)
    assert api.client().get("/v1/videos").status_code == 200
    api.key("acme")
    assert api.client().get("/v1/videos").status_code == 401


def test_without_keys_pages_of_other_sites_get_nothing(api: Api) -> None:
    client = api.client()
    for headers, status in (
        ({"host": "evil.example"}, 401),
        ({"origin": "https://evil.example"}, 401),
        ({"origin": "null"}, 401),
        ({"host": "localhost:8000", "origin": "http://localhost:8000"}, 200),
        ({"host": "[::1]:8000"}, 200),
    ):
        assert client.get("/v1/videos", headers=headers).status_code == status, headers


def test_a_key_to_read_does_not_write(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    reader = api.client(api.key("a", "read"))
    assert reader.get("/v1/videos").status_code == 200
    refused = reader.post("/v1/videos", json=SMALL)
    assert (refused.status_code, refused.json()["error"]["code"]) == (403, "forbidden")


def test_a_tenant_can_neither_see_nor_touch_nor_guess_another_s_video(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    alice, bob = api.client(api.key("alice")), api.client(api.key("bob"))
    video = alice.post("/v1/videos", json=SMALL).json()["id"]
    api.finish(api.claim())
    attempts = {
        "see": bob.get(f"/v1/videos/{video}"),
        "download": bob.get(f"/v1/videos/{video}/content"),
        "watch": bob.get(f"/v1/videos/{video}/events"),
        "cancel": bob.post(f"/v1/videos/{video}/cancel"),
        "delete": bob.delete(f"/v1/videos/{video}"),
        "remix": bob.post(f"/v1/videos/{video}/remix", json={"prompt": "mine"}),
        "edit": bob.post("/v1/videos/edits", json={"prompt": "mine", "video": {"id": video}}),
        "extend": bob.post("/v1/videos/extensions", json={"prompt": "mine", "seconds": 1, "video": {"id": video}}),
        "page from": bob.get("/v1/videos", params={"after": video}),
    }
    for what, answer in attempts.items():
        unknown = answer.text.replace(video, NOBODY)
        assert answer.status_code == 404, what
        # What is somebody else's is told in the words for what was never there.
        ghost = bob.get(f"/v1/videos/{NOBODY}").json()["error"]
        assert what == "page from" or json.loads(unknown)["error"]["message"] == ghost["message"], what
    assert bob.get("/v1/videos").json()["data"] == [] and alice.get(f"/v1/videos/{video}").json()["status"] == "completed"


def test_the_result_of_one_tenant_answers_no_other_s_request(make_api: MakeApi) -> None:
    api = make_api(keys=True)
    for tenant in ("alice", "bob"):
        api.client(api.key(tenant)).post("/v1/videos", json=SMALL)
    planned = [
        plan_job(api.claim(), args=api.args, families=READER.families, storage=api.storage).results(
            WeightFingerprints("f"), args=api.args, storage=api.storage
        )
        for _ in range(2)
    ]
    for one, other in zip(*(results.keys.values() for results in planned), strict=True):
        assert one.identity == other.identity and one.scope != other.scope


def test_tenants_that_share_prompts_share_nothing_that_was_made_from_an_upload(make_api: MakeApi) -> None:
    api = make_api(keys=True, cache={"share_prompts": True})
    for tenant in ("alice", "bob"):
        api.client(api.key(tenant)).post("/v1/videos", json={**SMALL, "input_reference": image_url(picture())})
    one, other = (
        plan_job(api.claim(), args=api.args, families=READER.families, storage=api.storage).results(
            WeightFingerprints("f"), args=api.args, storage=api.storage
        )
        for _ in range(2)
    )
    assert [step for step, key in one.keys.items() if key == other.keys[step]] == ["prompt"]
