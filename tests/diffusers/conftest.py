"""Fixtures: tiny folders of diffusers' models, each written once per session when it is needed."""

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.diffusers.models import write_model
from tests.threads import torch_threads

FolderOf = Callable[[str], Path]


@pytest.fixture(scope="package", autouse=True)
def _one_thread() -> Iterator[None]:
    """As many threads for both sides of a comparison, or sums are made in another order."""
    with torch_threads(1):
        yield


@pytest.fixture(scope="session")
def folder_of(tmp_path_factory: pytest.TempPathFactory) -> FolderOf:
    """`folder_of("wan-2.1")`: to be read, not written to."""
    return cache(lambda name: write_model(name, tmp_path_factory.mktemp("diffusers") / name))
