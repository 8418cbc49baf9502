"""Folders in place of the operator's weights."""

from pathlib import Path

import pytest

from tests.support.tiny_models import make_folder, write_model


@pytest.fixture(scope="session")
def tiny(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """By family, to be read."""
    folder = tmp_path_factory.mktemp("tiny")
    return {"ltx2": make_folder(folder / "2.3", "2.3"), "wan": write_model("wan-2.2-a14b", folder / "wan")}
