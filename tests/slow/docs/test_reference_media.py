"""MiniMax-H3 and JoyAI-Echo take references from real film, with tiny weights from a stand-in hub."""

import pytest

from tests.support.docs.hub_models import SMALL, publish_tiny
from tests.support.docs.reader import runs
from tests.support.footage import footage

pytestmark = pytest.mark.cluster


@pytest.fixture
def image(reader):
    reader.copy(footage("carphone_pristine"), "clip.mp4")
    return reader.frames("clip.mp4")[0].to_image()


@runs("minimax-h3: ref2va")
def test_h3(reader, image):
    publish_tiny(reader, "minimax-h3")
    image.save(reader.folder / "fox.png")
    reader.type_all(shorten={"aiprod generate": "--size 64x64 --steps 2"})
    assert len(reader.frames("fox.mp4")) == 124


@runs("joyai-echo: aiprod serve")
def test_echo(reader, image):
    publish_tiny(reader, "joyai-echo")
    image.save(reader.folder / "woman.png")
    reader.type_all(shorten={"aiprod generate": SMALL})
    assert len(reader.frames("cafe.mp4")) == 9
