"""The guides to gRPC and batches work as typed, against a plain `aiprod serve`."""

import pytest

from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("grpc: import")
def test_the_grpc_clients(user):
    watched, created, many, awaited = user.type_all()
    assert watched.split()[-2] == "100"
    assert created.split()[1] == "False"
    results = [line.split() for line in (many + awaited).splitlines()]
    assert sorted(index for index, size in results if int(size)) == ["0", "0", "1", "2"]


@runs("batches")
def test_batches(user):
    user.type_all()
    assert [len(user.frames(file)) for file in user.folder.rglob("*.mp4")] == [9] * 7
