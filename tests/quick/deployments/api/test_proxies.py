"""URLs and redirects lead to the address that the client sees."""

from urllib.parse import urljoin

import pytest
from fastapi.testclient import TestClient
from pydantic import ValidationError

from deployments.config.settings import ApiArgs
from tests.support.deployments.api.asking import made

PUBLIC = "https://example.com/ai/video"
HEADERS = {
    "http://127.0.0.1": {"x-forwarded-prefix": "//other.example", "x-forwarded-host": "a/b"},
    PUBLIC: {
        "x-forwarded-proto": "https, http",
        "x-forwarded-host": "example.com, inner",
        "x-forwarded-prefix": "/ai/video/",
    },
    "https://[::1]:8443": {"forwarded": 'Proto=https; host="[::1]:8443", host=inner'},
    "http://localhost:81/v1": {"host": "localhost:81", "x-forwarded-prefix": "/v1"},
}


def test_links_follow_the_valid_headers_of_a_proxy(api):
    path = f"/v1/videos/{made(api)['id']}"
    for base, headers in HEADERS.items():
        links = api.client().post(f"{path}/links", headers=headers).json()
        assert links["stream"].startswith(f"{base}{path}/stream?")


def test_the_public_url_overrides_headers_and_its_prefix_may_stay_in_the_path(make_api):
    api = make_api(public_url=f"{PUBLIC}/")
    path = f"/v1/videos/{made(api)['id']}"
    api.finish(api.claim())
    headers = {"x-forwarded-host": "inner", "x-forwarded-prefix": "/other"}
    for prefix in ("", "/ai/video"):
        url = api.client().post(f"{prefix}{path}/links", headers=headers).json()["video"]
        assert url.startswith(f"{PUBLIC}{path}/content?")
        assert api.client().get(url.replace(PUBLIC, prefix)).status_code == 200
        assert api.client().get(url.replace(PUBLIC, prefix)[:-1]).status_code == 403
    assert api.client().get("/openapi.json").json()["servers"][0]["url"] == "/ai/video"


def test_serves_own_root_path_is_a_prefix_too(api):
    client = TestClient(api.app, "http://localhost/ai", root_path="/ai", client=("::1", 5000))
    links = client.post(f"/v1/videos/{made(api)['id']}/links").json()
    assert links["video"].startswith("http://localhost/ai/v1/videos/")


def test_redirects_keep_scheme_host_and_prefix(make_api):
    client = make_api(public_url=PUBLIC).client()
    corrected = {"": "/", "/docs/": "/docs", "/v1/videos/?limit=1": "/v1/videos?limit=1"}
    for asked, meant in corrected.items():
        answer = client.get(f"/ai/video{asked}", follow_redirects=False)
        assert answer.status_code == 307
        assert urljoin(PUBLIC + asked, answer.headers["location"]) == PUBLIC + meant


def test_a_forwarded_host_does_not_make_a_page_local(api):
    headers = {"host": "other.example", "x-forwarded-host": "localhost"}
    assert api.client().get("/v1/videos", headers=headers).status_code == 401


@pytest.mark.parametrize("url", ["/video", f"{PUBLIC}/v1", f"{PUBLIC}?a=1", "https://a.example/docs"])
def test_a_public_url_that_cannot_work_is_refused(url):
    with pytest.raises(ValidationError, match="public_url"):
        ApiArgs.model_validate({"families": [{"name": "miniature"}], "public_url": url})
