"""Offer this subject's fixtures."""

import os

import pytest

from tests.support.deployments.api.databases import add_empty_database
from tests.support.storage import Site


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def site(tmp_path):
    """A running server with the default stores."""
    add_empty_database(tmp_path / "data")
    site = Site(tmp_path / "data")
    site.start()
    yield site
    site.stop()
