"""Readers of the manual, each in an empty folder."""

import pytest

from tests.support.docs.reader import Reader


@pytest.fixture
def reader(tmp_path):
    with Reader(tmp_path / "home") as reader:
        yield reader


@pytest.fixture(scope="module")
def plain_server(tmp_path_factory):
    with Reader(tmp_path_factory.mktemp("home")) as reader:
        reader.serve("aiprod serve")
        yield reader


@pytest.fixture
def user(plain_server, tmp_path):
    """A reader with a plain `aiprod serve`, which the file's tests share. All jobs must complete."""
    plain_server.folder = tmp_path
    yield plain_server
    plain_server.finished_jobs()
