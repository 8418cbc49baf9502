"""A signed link opens one target of one job, for a time, and nothing else."""

import asyncio
import itertools
import json
import time
from types import SimpleNamespace

import pytest

from deployments.jobs.records import Claim
from deployments.service import links as signing
from deployments.service import videos
from deployments.storage.artifacts import LINK_SECONDS, ArtifactStore
from testbed.servers.api import VIDEO
from tests.support.deployments.api.asking import SMALL
from tests.support.served import working

TARGETS = ("video", "thumbnail", "spritesheet", "preview", "stream", "events")
INVALID = (403, "invalid_link")
PAGE = {"origin": "https://app.example"}
ALLOWED = "access-control-allow-origin"


@pytest.fixture
def api(make_api):
    return make_api(keys=True)


@pytest.fixture
def owner(api):
    return api.client(api.key("a"))


def queued_links(owner, **fields):
    video = owner.post("/v1/videos", json=SMALL).json()
    return owner.post(f"/v1/videos/{video['id']}/links", json=fields).json()


def finished_links(api, owner, **fields):
    links = queued_links(owner, **fields)
    api.finish(api.claim())
    return links


def refusal(answer):
    return answer.status_code, answer.json()["error"]["code"]


def token_of(url):
    return url.partition("token=")[2]


def set_clock(monkeypatch, now):
    monkeypatch.setattr(signing, "time", SimpleNamespace(**{**vars(time), "time": lambda: now}))


def test_links_open_their_targets_on_any_replica_without_a_key(api, owner, make_api):
    links = finished_links(api, owner)
    viewer = make_api(keys=True).client()
    assert viewer.get(links["video"]).content == VIDEO
    assert viewer.head(links["video"]).headers["content-length"] == str(len(VIDEO))
    assert viewer.get(links["video"], headers={"range": "bytes=5-9"}).content == VIDEO[5:10]
    assert viewer.get(f"{links['stream']}&offset=5&length=5").content == VIDEO[5:10]
    assert viewer.get(links["thumbnail"]).content == b"thumbnail"
    assert viewer.get(links["spritesheet"]).content == b"spritesheet"
    assert '"completed"' in viewer.get(links["events"]).text


def test_a_token_opens_no_other_target_and_no_other_job(api, owner):
    links = finished_links(api, owner)
    urls = [*(links[target] for target in TARGETS), finished_links(api, owner)["video"]]
    with api.client() as viewer:
        for wanted, held in itertools.permutations(urls, 2):
            assert refusal(viewer.get(wanted.replace(token_of(wanted), token_of(held)))) == INVALID
        assert refusal(viewer.get(f"{links['thumbnail']}&variant=video")) == INVALID
        assert viewer.get(links["thumbnail"].replace("?", "?variant=video&")).content != VIDEO
        assert viewer.get(links["events"].replace("events?", "content?variant=events&")).is_error


def test_any_change_of_a_token_is_refused(api, owner):
    url = finished_links(api, owner)["video"]
    token = token_of(url)
    changed = ["", token[:-1], f"0{token}", f"{token}%0A", token.upper(), "é", "9" * 5000]
    for at, letter in enumerate(token):
        changed.append(token[:at] + ("3" if letter == "2" else "2") + token[at + 1 :])
    with api.client() as viewer:
        assert {refusal(viewer.get(url.replace(token, other))) for other in changed} == {INVALID}


def test_a_link_expires_but_not_for_its_owners_key(api, owner, monkeypatch):
    set_clock(monkeypatch, 1000)
    links = finished_links(api, owner, expires_in=60)
    assert links["expires_at"] == 1060
    set_clock(monkeypatch, 1059.9)
    assert api.client().get(links["video"]).status_code == 200
    set_clock(monkeypatch, 1060)
    assert {refusal(api.client().get(links[to])) for to in TARGETS} == {(403, "link_expired")}
    assert owner.get(links["video"]).status_code == 200


def test_a_link_works_with_whatever_a_mailer_adds(api, owner):
    links = finished_links(api, owner)
    with api.client() as viewer:
        for added in ("&utm_source=news&fbclid=1", "?utm_source=news&t=1", "&variants=b&offsets=1", "&token=theirs"):
            assert [viewer.get(links[to] + added).content for to in ("video", "stream")] == [VIDEO] * 2
            assert viewer.get(links["thumbnail"] + added).content == b"thumbnail"


def test_a_link_expires_with_its_key_at_the_latest(api):
    secret, key = api.storage.keys.create("a", "for an hour", ["read", "write"], 3600)
    week, minute = (queued_links(api.client(secret), expires_in=seconds) for seconds in (604_800, 60))
    assert (week["expires_at"], week["ends_with_key"]) == (int(key.expires_at), True)
    assert (minute["expires_at"] < week["expires_at"], minute["ends_with_key"]) == (True, False)


def test_a_link_ends_with_its_job(api, owner):
    links = finished_links(api, owner)
    owner.delete(f"/v1/videos/{links['id']}")
    assert {api.client().get(links[target]).status_code for target in TARGETS} == {404}


def test_rotating_a_key_ends_its_links_alone(api, owner):
    old = finished_links(api, owner)
    (key,) = api.storage.keys.list()
    new = api.client(api.key("a")).post(f"/v1/videos/{old['id']}/links").json()
    api.storage.keys.revoke(key.id)
    assert refusal(api.client().get(old["video"])) == INVALID
    assert api.client().get(new["video"]).content == VIDEO


def test_rotating_the_pepper_ends_all_secrets_and_keeps_videos(api, owner, make_api, monkeypatch):
    links = finished_links(api, owner)
    old_key = api.key("a")
    monkeypatch.setenv("AIPROD_PEPPER", "new" * 16)
    rotated = make_api(keys=True)
    new_key = rotated.key("a")
    path = f"/v1/videos/{links['id']}/content"
    assert [api.client(key).get(path).status_code for key in (old_key, new_key)] == [200, 401]
    assert [rotated.client(key).get(path).status_code for key in (old_key, new_key)] == [401, 200]
    assert refusal(rotated.client().get(links["video"])) == INVALID
    assert rotated.storage.webhook_secret("a") != api.storage.webhook_secret("a")


def test_a_link_of_a_server_without_keys_stays_local_and_ends_when_keys_come(make_api):
    api = make_api()
    url = finished_links(api, api.client())["video"]
    assert api.client().get(url, headers=PAGE).content == VIDEO
    assert api.client().get(url, headers={"x-forwarded-for": "192.0.2.7"}).status_code == 401
    assert refusal(make_api(keys=True).client().get(url)) == INVALID


def test_a_link_shows_no_text_of_the_request(api, owner):
    finished = finished_links(api, owner)
    failed = queued_links(owner)
    error = {"code": "invalid_request", "message": f"cannot make {SMALL['prompt']}"}
    api.storage.jobs.fail(Claim.of(api.claim()), error, [])
    for links, target in itertools.product((finished, failed), TARGETS):
        answer = api.client().get(links[target])
        assert "ball" not in f"{answer.headers} {answer.text}", target
    event = json.loads(api.client().get(failed["events"]).text.partition("data:")[2])
    assert (event["status"], event["error_code"]) == ("failed", "invalid_request")


def test_any_page_may_read_a_link_and_its_refusal_but_no_other_route(api, owner):
    url = finished_links(api, owner)["video"]
    viewer = api.client()
    preflight = viewer.options(url, headers={**PAGE, "access-control-request-method": "GET"})
    for answer in (preflight, viewer.get(url, headers=PAGE), viewer.get(url[:-1], headers=PAGE)):
        assert answer.headers[ALLOWED] == "*"
    assert ALLOWED not in viewer.get(f"/readyz?token={token_of(url)}", headers=PAGE).headers
    assert ALLOWED not in owner.get(url, headers=PAGE).headers


@pytest.mark.parametrize(("seconds", "status"), [(LINK_SECONDS - 2, 200), (86_400, 302)])
def test_a_buckets_url_does_not_outlast_the_link(api, owner, monkeypatch, seconds, status):
    monkeypatch.setattr(ArtifactStore, "link", lambda store, key: f"http://127.0.0.1/{key}")
    url = finished_links(api, owner, expires_in=seconds)["video"]
    assert api.client().get(url, follow_redirects=False).status_code == status


def test_the_viewers_of_a_video_have_a_rate_of_their_own(make_api):
    api = make_api(keys=True, read_rate="3/day")
    owner = api.client(api.key("a"))
    popular = finished_links(api, owner)["video"]
    assert [api.client().head(popular).status_code for _ in range(4)] == [200, 200, 200, 429]
    assert api.client().head(finished_links(api, owner)["video"]).status_code == 200


def test_viewers_leave_the_tenant_its_streams(api, owner, monkeypatch):
    monkeypatch.setattr(videos, "MAX_STREAMS", 1)
    links = finished_links(api, owner)
    viewer = asyncio.run(api.service.links.verify(token_of(links["events"]), links["id"], "events"))
    with api.service.reserve_stream(viewer):
        assert api.client().get(links["events"]).status_code == 429
        assert owner.get(links["events"]).status_code == 200


def test_a_wrong_lifetime_is_refused_by_name(owner):
    for seconds in (0, 604_801, "soon"):
        assert queued_links(owner, expires_in=seconds)["error"]["param"] == "expires_in"
    assert queued_links(owner, expires=60)["error"]["param"] == "expires"


def test_an_images_url_needs_no_key(api, owner):
    body = {"prompt": "a red ball", "response_format": "url"}
    with working(api):
        (image,) = owner.post("/v1/images/generations", json=body).json()["data"]
    assert api.client().get(image["url"]).status_code == 200
