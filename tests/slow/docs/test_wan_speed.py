"""Wan with sparse attention, and with a calibrated table, with tiny weights from a stand-in hub."""

import pytest

from tests.support.docs.hub_models import SMALL, make_video, publish_tiny
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("models: sparsity")
def test_sparse_attention(reader):
    publish_tiny(reader, "fastwan2.1-t2v-14b")
    publish_tiny(reader, "turbowan2.1-t2v-1.3b")
    reader.type_all()
    assert make_video(reader, SMALL) == 9


@runs("acceleration: calibrate")
def test_a_calibrated_table(reader):
    publish_tiny(reader, "wan2.2-5b")
    reader.type_all(shorten={"aiprod calibrate": SMALL})
    assert make_video(reader, f"{SMALL} --steps 24 --acceleration regular") == 9
