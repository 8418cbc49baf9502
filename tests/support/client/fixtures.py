"""a server to talk to, and clients of both kinds"""

from collections.abc import Iterator

import pytest

from aiprod_client import Client
from testbed.servers.api import make_api
from tests.support.client.either import Connect, connect_async, connect_sync
from tests.support.served import Server, serving


@pytest.fixture(scope="session")
def real_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The real API with a worker that makes videos at once."""
    with serving(make_api(tmp_path_factory.mktemp("data"), rate="100000/second")) as running:
        yield running


@pytest.fixture
def server(real_server: Server) -> Iterator[Server]:
    """The server without videos, scripted answers and memory of requests."""
    real_server.answers, real_server.received, real_server.cuts = {}, [], {}
    yield real_server
    real_server.answers = {}
    with Client(real_server.url, api_key="") as client:
        for job in client.iterate():
            client.delete(job)


@pytest.fixture(params=[connect_sync, connect_async], ids=["sync", "async"])
def connect(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Connect:
    """Makes a client that retries at once, of the kind that the test runs with."""
    monkeypatch.delenv("AIPROD_API_KEY", raising=False)
    return request.param


@pytest.fixture
def client(server: Server, connect: Connect) -> Iterator[Client]:
    """A client of the server, of either kind."""
    with connect(server.url) as client:
        yield client
