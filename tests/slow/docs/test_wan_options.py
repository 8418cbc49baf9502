"""Wan starts with the options that the manual shows, with tiny weights from a stand-in hub."""

import pytest

from tests.support.docs.hub_models import make_video, publish_tiny
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def _wan(reader):
    publish_tiny(reader, "wan2.2-5b")


@runs("encoding")
def test_the_quality_of_the_file(reader):
    reader.type_all()
    make_video(reader)
    assert b"crf=20.0" in (reader.folder / "asked.mp4").read_bytes()  # x264 notes its settings


@runs("memory: tiling=always")
def test_small_tiles(reader):
    reader.type_all()
    assert make_video(reader) == 9


@runs("starting")
def test_a_start_cache_on_another_disk(reader):
    reader.type_all(fill={"/nvme": reader.home / "nvme"})
    assert make_video(reader) == 9
