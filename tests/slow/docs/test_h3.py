"""MiniMax-H3 is served by its name, with tiny weights from a stand-in hub."""

import pytest

from tests.support.docs.hub_models import make_video, publish_tiny
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster

SHORTER = "--size 64x64 --steps 4"


@runs("minimax-h3: serve minimax-h3\n")
def test_text_to_video(reader):
    publish_tiny(reader, "minimax-h3")
    reader.type_all(shorten={"aiprod generate": SHORTER})
    assert len(reader.frames("fox.mp4")) == 124


@runs("minimax-h3: calibrate")
def test_a_calibrated_table(reader):
    publish_tiny(reader, "minimax-h3")
    reader.type_all(shorten={"aiprod calibrate": SHORTER})
    assert make_video(reader, f"{SHORTER} --acceleration regular") == 124
