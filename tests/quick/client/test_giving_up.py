"""The client's patient loops pause as long as the server asks, and do not wait for what lasts."""

import threading
import time

import pytest

from aiprod_client import AiprodClientError, Client, Retries
from aiprod_client.grpc_client import GrpcClient
from aiprod_components.errors import StorageFullError, UnavailableError
from deployments.jobs.records import STREAM_BROKEN, Claim
from testbed.servers.api import make_api
from tests.support.deployments.api.asking import made
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.served import Server


@pytest.fixture
def api(tmp_path):
    add_empty_database(tmp_path)
    return make_api(tmp_path)


@pytest.fixture(params=["http", "grpc"])
def client(request, api):
    if request.param == "grpc":
        with serving_grpc(api) as target, GrpcClient(target) as client:
            yield client
    else:
        server = Server(api)
        server.start()
        with Client(server.url, retries=Retries(most=0)) as client:
            yield client
        server.stop()


@pytest.fixture
def pauses(client, monkeypatch):
    """Record this thread's pauses of a second or more instead of making them. Other threads of the process have their own."""
    long = []
    sleep, own = time.sleep, threading.current_thread()

    def record_or_sleep(seconds):
        if seconds >= 1 and threading.current_thread() is own:
            long.append(seconds)
        else:
            sleep(seconds)

    monkeypatch.setattr(time, "sleep", record_or_sleep)
    return long


def test_a_broken_stream_is_not_asked_for_again(api, client, pauses):
    made(api, stream=True)
    job = api.claim()
    api.storage.jobs.amend(Claim.of(job), {**job.shown, STREAM_BROKEN: True})
    with pytest.raises(AiprodClientError) as told:
        list(client.play(job.id, offset=10, patience=60))
    assert (told.value.status, pauses) == (409, [])


def test_an_outage_is_waited_out_as_the_server_asks_and_a_full_disk_is_not(api, client, pauses, monkeypatch):
    faults = iter([None, UnavailableError("away"), None, StorageFullError("full")])
    create = api.storage.jobs.create

    def create_or_fail(job):
        if fault := next(faults):
            raise fault
        return create(job)

    monkeypatch.setattr(api.storage.jobs, "create", create_or_fail)
    with pytest.raises(AiprodClientError) as told:
        list(client.create_many(["a ball"] * 3))
    assert (told.value.code, told.value.retry_after, pauses) == ("storage_full", 120, [5])
