"""The standard health service, asked by grpcio's own stub."""

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub

from deployments.api.grpc import health
from tests.support.deployments.api.grpc import serving

SERVER = HealthCheckRequest()


@pytest.fixture
def state():
    return {"status": "starting"}


@pytest.fixture
def stub(make_api, state, monkeypatch):
    async def read_state():
        return state

    monkeypatch.setattr(serving, "health", read_state)
    monkeypatch.setattr(health, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(health, "POLLS_PER_WATCH", 6000)
    with serving.serving_grpc(make_api(keys=True)) as target, grpc.insecure_channel(target) as channel:
        yield HealthStub(channel)


@pytest.mark.parametrize("service", ["", "aiprod.v1.VideoService"])
def test_checks_and_watches_follow_readiness_without_a_key(stub, state, service):
    request = HealthCheckRequest(service=service)
    watch = stub.Watch(request, timeout=60)
    assert next(watch).status == stub.Check(request, timeout=60).status == HealthCheckResponse.NOT_SERVING
    state["status"] = "ready"
    assert next(watch).status == stub.Check(request, timeout=60).status == HealthCheckResponse.SERVING


def test_an_unknown_service_is_answered_as_the_protocol_says(stub):
    request = HealthCheckRequest(service="other")
    assert next(stub.Watch(request, timeout=60)).status == HealthCheckResponse.SERVICE_UNKNOWN
    assert stub.Check.future(request, timeout=60).code() == grpc.StatusCode.NOT_FOUND


def test_watches_are_limited_and_checks_go_on(stub, monkeypatch):
    monkeypatch.setattr(health, "MAX_WATCHES", 1)
    first = stub.Watch(SERVER, timeout=60)
    answer = next(first)
    assert stub.Watch(SERVER, timeout=60).code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert stub.Check(SERVER, timeout=60) == answer
