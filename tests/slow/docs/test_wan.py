"""Wan is served by its name, with tiny weights from a stand-in hub."""

import json

import pytest

from tests.support.docs.hub_models import SMALL, publish_tiny
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("README: aiprod serve wan", "acceleration: aiprod generate")
def test_the_readmes_server_skips_passes_on_request(reader):
    publish_tiny(reader, "wan2.2-5b")
    reader.type_all(shorten={"aiprod generate": SMALL})
    (job,) = reader.finished_jobs()
    assert "50 of 100 passes" in [receipt.get("left_out") for receipt in job.record["stages"]]


@runs("models: --size 832x480")
def test_the_first_video(reader):
    publish_tiny(reader, "wan2.2-5b")
    reader.type_all(shorten={"aiprod generate": "--frames 5 --steps 2"})
    assert reader.frames("fox.mp4")[0].width == 832


@runs("moving")
def test_a_request_of_another_servers_client_is_planned(reader):
    publish_tiny(reader, "wan2.2-t2v")
    _, plan = reader.type_all()
    assert json.loads(plan)["size"] == "832x480"
