"""The public check of a plugin's stage, with its server."""

import pytest

from aiprod import VideoSettings
from aiprod.plugins.testing import check_stage
from tests.support.plugins import example

__all__ = ["example"]


@pytest.mark.cluster
def test_the_examples_enlarger_gives_the_same_video_on_serve(example):
    assert check_stage("example", "enlarger", VideoSettings(num_frames=9, more={"enlarge": 2})) is None
