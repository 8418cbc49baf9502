"""LTX-2.3 is served by its name and from a folder, with tiny weights from a stand-in hub."""

import pytest

from tests.support.docs.hub_models import SMALL, make_video, publish_tiny
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("ltx2: waves")
def test_a_video_and_audio_alone(reader):
    publish_tiny(reader, "ltx2.3")
    smaller = {"--size 1280x704 --frames 121": SMALL}
    reader.type_all(shorten={"aiprod generate": "--steps 2"}, fill=smaller)
    assert round(sum(each.samples / each.rate for each in reader.frames("waves.wav"))) == 8


@runs("ltx2: --weights")
def test_a_folder_with_an_upsampler_from_the_hub(reader):
    reader.type_all(fill={"/models/LTX-2.3": publish_tiny(reader, "ltx2.3")})
    assert make_video(reader) == 9
