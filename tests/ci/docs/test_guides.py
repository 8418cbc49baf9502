"""The README and the guide to clients work as typed, against one plain `aiprod serve`."""

import pytest

from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("README: ball.mp4")
def test_each_call_of_the_readme_gets_a_video(user):
    while user.blocks:
        user.type_next()
        assert len(user.frames("ball.mp4")) == 33
        (user.folder / "ball.mp4").unlink()


@runs("client")
def test_the_clients(user):
    user.type_all()
    assert [len(user.frames(f"{index}.mp4")) for index in range(3)] == [9, 9, 9]
