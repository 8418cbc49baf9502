"""the real API with a worker, its gRPC service on a port, and a client of it"""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

from aiprod_client.grpc_client import GrpcClient
from testbed.servers.api import Api, make_api
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.served import working

FailWith = Callable[[Exception], None]


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    api = make_api(tmp_path_factory.mktemp("data"), rate="100000/second")
    with working(api):
        yield api


@pytest.fixture(scope="module")
def target(api: Api) -> Iterator[str]:
    with serving_grpc(api, local_only=True) as address:
        yield address


@pytest.fixture(scope="module")
def client(target: str) -> Iterator[GrpcClient]:
    with GrpcClient(target) as client:
        yield client


@pytest.fixture
def fail_with(api: Api, monkeypatch: pytest.MonkeyPatch) -> FailWith:
    """Lets what the service does for GetVideo, WatchVideo and GenerateVideo raise an error."""

    def fail_with(error: Exception) -> None:
        async def fail(*args: Any, **options: Any) -> Any:
            raise error

        async def fail_in_stream(*args: Any, **options: Any) -> AsyncIterator[Any]:
            raise error
            yield

        for name, failing in {"get": fail, "create": fail, "watch": fail_in_stream}.items():
            monkeypatch.setattr(api.service, name, failing)

    return fail_with
