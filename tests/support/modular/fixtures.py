"""A tiny MiniMax-H3, and its stages."""

from functools import cache

import pytest

from tests.support.diffusers.asking import Served
from tests.support.threads import torch_threads
from tests.support.tiny_models import write_h3


@pytest.fixture(autouse=True)
def _one_thread():
    with torch_threads(1):
        yield


@pytest.fixture(scope="session")
def h3(tmp_path_factory):
    return write_h3(tmp_path_factory.mktemp("h3"))


@pytest.fixture(scope="session")
def served(h3):
    return cache(lambda workflow="fl2va": Served(h3, workflow=workflow, reference=True))
