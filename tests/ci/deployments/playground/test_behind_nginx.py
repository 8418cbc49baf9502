"""Chromium and the clients behind the manual's nginx config, with a prefix, TLS and keys.

The API, the dispatcher and the miniature's stages are real. Serve and the moderation server are
stand-ins.
"""

import ssl
import time
from functools import partial
from types import SimpleNamespace

import grpc
import httpx2
import pytest

from aiprod_client import Client
from aiprod_client.grpc_client import GrpcClient
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.moderation.stand_in import moderations
from tests.support.deployments.playground.actions import expect, play
from tests.support.docs.pages import blocks
from tests.support.nginx import running_nginx
from tests.support.scripted import Answer
from tests.support.whole_server import LONG, SHORT, whole_server

# Returns "plays", or the error code that the page can read from the refusal.
TRY_TO_PLAY = """async url => {
  const video = Object.assign(document.createElement("video"), { src: url, muted: true });
  document.body.append(video);
  const late = new Promise(resolve => setTimeout(resolve, 60_000, "does not start"));
  const refusal = async () => (await (await fetch(url)).json()).error.code;
  return Promise.race([video.play().then(() => "plays", refusal), late]);
}"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("nginx")
    with (
        moderations() as moderator,
        whole_server(
            folder / "data",
            keys=True,
            moderation=moderator.settings(),
            dispatcher={"max_attempts": 1},
        ) as server,
        running_nginx(
            folder,
            http=f"127.0.0.1:{server.server.port}",
            grpc=server.grpc_address,
        ) as nginx,
    ):
        yield SimpleNamespace(server=server, nginx=nginx, moderator=moderator)


@pytest.fixture
def server(site):
    yield site.server
    site.server.held.clear()


@pytest.fixture
def client(site, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(site.nginx.certificate))
    with Client(site.nginx.url, api_key=site.server.api.key("a")) as client:
        yield client


@pytest.fixture
def http(site):
    trusted = ssl.create_default_context(cafile=site.nginx.certificate)
    options = {"headers": site.server.http.headers, "trust_env": False, "timeout": 120}
    with httpx2.Client(base_url=site.nginx.url, verify=trusted, **options) as http:
        yield http


@pytest.fixture
def open_other_site(tab, servers, site):
    """Show HTML on the server's own port, which for a browser is another origin than nginx's."""
    inner = site.server.server
    servers.update((inner.url, site.nginx.url))

    def open_other_site(html):
        inner.answers["GET /shop"] = Answer(html.encode(), headers={"content-type": "text/html"})
        page = tab({"ignore_https_errors": True})
        page.goto(f"{inner.url}/shop")
        return page

    return open_other_site


def sign_in(open_page, site, key):
    """Open the playground. `open_page` fails the test if it asks for a URL outside the prefix."""
    page = open_page(site.nginx.url, ignore_https_errors=True)
    page.get_by_label("Key", exact=True).fill(key)
    page.keyboard.press("Enter")
    return page


@pytest.mark.slow
def test_the_manuals_page_follows_and_plays_a_job(server, client, open_other_site):
    server.held.add("video")
    links = client.links(server.ask({**SHORT, "seed": 1}))
    (html,) = (block.code for block in blocks("html"))
    html = html.replace("EVENTS_LINK", links.events).replace("VIDEO_LINK", links.video)
    page = open_other_site(html)
    page.wait_for_function("document.querySelector('progress').value > 0")
    server.held.clear()
    page.wait_for_function("document.querySelector('video').currentTime > 0")


def test_altered_expired_and_other_jobs_links_do_not_play(site, server, client, open_other_site):
    video = server.make(SHORT)["id"]
    brief = client.links(video, expires_in=1)
    other = server.make(SHORT)["id"]
    links = client.links(video)
    try_to_play = partial(open_other_site("<body>").evaluate, TRY_TO_PLAY)
    assert links.video.startswith(f"{site.nginx.url}/v1/")
    assert try_to_play(links.video) == "plays"
    assert try_to_play(links.video.replace("token=", "token=9")) == "invalid_link"
    assert try_to_play(links.video.replace(video, other)) == "invalid_link"
    eventually(lambda: time.time() >= brief.expires_at)
    assert try_to_play(brief.video) == "link_expired"
    client.delete(video)
    assert try_to_play(links.stream) == "not_found"  # the page still holds the file itself
    logged = site.nginx.access_log.read_text()
    assert video in logged and "token" not in logged


@pytest.mark.slow
def test_a_stream_plays_before_its_end_and_breaks_off_visibly(server, client, http, open_other_site):
    server.held.add("video")
    links = client.links(server.ask(LONG))
    assert open_other_site("<body>").evaluate(TRY_TO_PLAY, links.stream) == "plays"
    with http.stream("GET", links.stream) as answer:
        client.cancel(links.id)
        with pytest.raises(httpx2.TransportError):
            answer.read()


@pytest.mark.slow
def test_an_operator_retries_an_outages_jobs_and_finds_the_bottleneck(site, server, open_page):
    with pytest.MonkeyPatch.context() as outage:
        outage.setattr(site.moderator, "on_text", lambda text: None)
        failed = [server.make({**SHORT, "seed": seed}) for seed in (11, 12, 13)]
    assert {job["error"]["code"] for job in failed} == {"moderation_unavailable"}

    server.held.add("draft")
    page = sign_in(open_page, site, server.api.key("ops", "operator"))
    page.get_by_role("link", name="Operator", exact=True).click()
    page.get_by_role("button", name="Retry moderation_unavailable of miniature").click()
    page.get_by_role("button", name="Retry 3 jobs").click()
    expect(page.locator(".outcome")).to_contain_text("3 jobs")

    page.get_by_role("link", name="Graph", exact=True).click()
    expect(page.locator(".tile.bottleneck h4")).to_have_text("Denoiser")
    server.held.clear()
    assert {server.ended(job["id"])["status"] for job in failed} == {"completed"}


@pytest.mark.slow
def test_the_playground_and_the_explorer_stay_under_the_prefix(site, server, open_page):
    server.make(SHORT)
    page = sign_in(open_page, site, server.api.key("a"))
    play(page)
    page.goto(f"{site.nginx.url}/docs/")
    page.get_by_text("Get Health").first.click()
    with page.expect_response(f"{site.nginx.url}/healthz") as answer:
        page.get_by_role("button", name="Execute").click()
    assert answer.value.ok


def test_large_bodies_images_and_grpc_pass(site, http, monkeypatch):
    padded = b'{"prompt": "a red ball"' + b" " * 2_000_000 + b"}"
    assert http.post("/v1/plans", content=padded).status_code == 200

    body = {name: value for name, value in SHORT.items() if name != "num_frames"}
    made = http.post("/v1/images/generations", json={**body, "response_format": "url"})
    (image,) = made.json()["data"]
    del http.headers["authorization"]
    assert image["url"].startswith(site.nginx.url)
    assert http.get(image["url"]).headers["content-type"] == "image/png"

    trusting = partial(grpc.ssl_channel_credentials, site.nginx.certificate.read_bytes())
    monkeypatch.setattr(grpc, "ssl_channel_credentials", trusting)
    with GrpcClient(site.nginx.address, api_key=site.server.api.key("a"), tls=True) as client:
        assert client.get(image["id"]).id == image["id"]
