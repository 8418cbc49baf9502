"""After each test with a hostile file, no child process may be left."""

from collections.abc import Iterator

import pytest

from tests.support.components.media.children import children


@pytest.fixture(autouse=True)
def nothing_is_left() -> Iterator[None]:
    before = children()
    yield
    assert children() <= before
