"""A command that was given a server never computes in its place."""

import json

import pytest

from testbed.servers.api import VIDEO
from tests.support.commands import refused, run
from tests.support.nobody import NOBODY
from tests.support.scripted import Answer, json_answer

WEAKENED = {"api": "RUNNING", "miniature": "UNHEALTHY"}
STATES = {
    "one of several replicas is lost": json_answer({"status": "ready", "applications": WEAKENED}),
    "the only replica is lost": json_answer({"status": "starting", "applications": WEAKENED}, status=503),
    "only a proxy answers": json_answer("unavailable", status=503),
}
WAYS = {
    "--server": lambda url, *words: run(*words, "--server", url),
    "AIPROD_SERVER": lambda url, *words: run(*words, server=url),
    "the default port": lambda url, *words: run(*words, default=url),
}


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("way", WAYS)
def test_any_server_that_answers_makes_the_video(way, state, server):
    server.answers["GET /readyz"] = STATES[state]
    assert WAYS[way](server.url, "generate", "a red ball", "-o", "-").stdout_bytes == VIDEO


@pytest.mark.parametrize("words", [("generate", "a red ball", "-o", "-"), ("models",)])
@pytest.mark.parametrize("way", ["--server", "AIPROD_SERVER"])
def test_a_named_server_that_is_away_is_an_error(way, words):
    result = WAYS[way](NOBODY, *words)
    assert all(part in refused(result, code=1) for part in (NOBODY, way, "--local"))
    assert not result.stdout


def test_what_does_not_answer_like_aiprod_is_asked_only_if_it_is_named(server):
    server.answers["GET /readyz"] = Answer(b"hello")
    assert json.loads(run("models", "--json", default=server.url).stdout)["server"] is None
    assert json.loads(run("models", "--json", server=server.url).stdout)["server"] == server.url
