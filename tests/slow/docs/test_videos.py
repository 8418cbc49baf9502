"""All of docs/videos/videos.md works as typed, against a plain `aiprod serve`."""

import pytest

from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("videos")
def test_making_videos(user):
    *_, order = user.type_all()
    assert order == "1234\n"
    assert len(user.frames("long.mp4")) == 5 * 16 + 1
    assert len(user.frames("extended.mp4")) == len(user.frames("remixed.mp4")) + 2 * 16
