"""Clips to train on, and folders of these tests' own in place of the user's."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.aiprod.training.awkward import moving, write
from tests.support.tiny_models import write_aiprod


@pytest.fixture(scope="module", autouse=True)
def _own_folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patch.setenv("AIPROD_DATA", str(tmp_path_factory.mktemp("data")))
        yield


@pytest.fixture(scope="module")
def clips(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("data") / "clips"
    for number in range(3):
        write(folder / f"{number}.mp4", moving(9, colour=200 - 40 * number), caption=f"a square, take {number}", heard=False)
    return folder


@pytest.fixture(scope="module")
def tiny(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of an AIPROD v2 with random weights."""
    return write_aiprod(tmp_path_factory.mktemp("tiny"))
