"""Fixtures: tiny folders of diffusers' models, each written once per session when it is needed."""

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.support.threads import torch_threads
from tests.support.tiny_models import write_model

FolderOf = Callable[[str], Path]


@pytest.fixture(scope="module", autouse=True)
def _one_thread() -> Iterator[None]:
    """As many threads for both sides of a comparison, or sums are made in another order."""
    with torch_threads(1):
        yield


@pytest.fixture(scope="module", autouse=True)
def _no_previews() -> Iterator[None]:
    """Skip fitting their colours, which takes a second for each denoiser. test_denoiser.py has them."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("aiprod_components.architectures.diffusers.denoiser.fit_colour_map", lambda vae: None)
        yield


@pytest.fixture(scope="session")
def folder_of(tmp_path_factory: pytest.TempPathFactory) -> FolderOf:
    """`folder_of("wan-2.1")`: to be read, not written to."""
    return cache(lambda name: write_model(name, tmp_path_factory.mktemp("diffusers") / name))


@pytest.fixture(scope="module")
def own_folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep what training caches and publishes out of the user's folders."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patch.setenv("AIPROD_DATA", str(tmp_path_factory.mktemp("data")))
        yield
