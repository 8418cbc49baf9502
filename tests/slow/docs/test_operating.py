"""The guides beyond the central ones work as typed, against one plain `aiprod serve`."""

import json
import shutil

import pytest

from tests.support.docs.reader import runs
from tests.support.docs.shell import PATH
from tests.support.footage import footage

pytestmark = pytest.mark.cluster


@runs("links", "streams", "webhooks")
def test_links_and_streams(user):
    links, *_ = user.type_all()
    user.finished_jobs()
    link = next(word for word in links.split() if word.startswith(user.url))
    user.run(f"curl --fail -o linked.mp4 '{link}'")
    assert len(user.frames("linked.mp4")) == 33
    assert len(user.frames("orbit.mp4")) == 5 * 16 + 1


@runs("uploads", "controls: --control flow", "capacity: calibrate")
def test_real_film_is_uploaded_and_the_stages_times_are_measured(user):
    user.copy(footage("carphone_pristine"), "clip.mp4")
    user.copy(footage("carphone_pristine"), "path.mp4")
    user.type_next()
    assert user.finished_jobs()[0].pipeline == "retake"
    user.type_next()
    assert user.frames("second.mp4")
    user.type_next(shorten={"aiprod generate": "--frames 9"})
    assert user.finished_jobs()[0].pipeline == "ic_lora"

    user.run('aiprod generate "a red ball" --frames 9')
    user.type_next(fill={"http://gpu-cluster:8000": user.url})
    assert "denoiser" in (user.folder / "times.yaml").read_text()


@pytest.mark.skipif(not shutil.which("grpcurl", path=PATH), reason="tests/cluster/run installs grpcurl")
@runs("grpc: grpcurl")
def test_grpcurl(user):
    created, health = map(json.loads, user.type_all())
    assert created["video"]["id"] == user.finished_jobs()[0].id
    assert health == {"status": "SERVING"}


@runs("operations: keys create", "hosts", "operator", "usage", "telemetry")
def test_a_tenant_is_added_and_the_server_operated(reader):
    """Its first key turns authentication on, so this server is not shared."""
    reader.serve("aiprod serve")
    reader.variables["AIPROD_API_KEY"] = reader.run("aiprod keys create me --scope write --scope operator --scope metrics").strip()
    _, drained, *_ = reader.type_all()
    assert drained.endswith("the cluster holds no job\n")
