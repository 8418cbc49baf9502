"""A LoRA's file is replaced while real replicas of the miniature work with it."""

import shutil

import pytest

from aiprod_components.miniature import SHIPPED_WEIGHTS
from tests.support.deployments.api.asking import eventually
from tests.support.streams import first_part
from tests.support.whole_server import LONG, SHORT, whole_server

WITH_LORA = {"loras": [{"name": "mine"}]}


@pytest.fixture(scope="module")
def loras(tmp_path_factory):
    return tmp_path_factory.mktemp("loras")


def install(name, loras):
    shutil.copy(SHIPPED_WEIGHTS / f"loras/{name}.safetensors", loras / "mine.safetensors")


@pytest.fixture
def server(loras, tmp_path):
    install("patterns", loras)
    with whole_server(tmp_path, families=[{"name": "miniature", "loras": str(loras)}]) as server:
        yield server


def test_an_extension_warns_and_deleting_leaves_nothing(server, loras):
    source = server.make({**SHORT, **WITH_LORA, "num_frames": 13})["id"]
    before = server.ended(server.client.extend(source, "a star", 0.25).id)
    install("distilled", loras)
    after = server.ended(server.client.extend(source, "a star", 0.25).id)
    assert [(video["status"], source in str(video["warnings"])) for video in (before, after)] == [("completed", False), ("completed", True)]
    (loras / "mine.safetensors").unlink()
    for video in (source, before["id"], after["id"]):
        server.client.delete(video)
    eventually(lambda: server.api.storage.artifacts.keys_under("steps") == [])


def test_a_stream_breaks_off_and_its_video_completes(server, loras):
    server.held.add("draft_2")
    first_part(server, video_id := server.ask({**LONG, **WITH_LORA, "num_frames": 37}))
    install("distilled", loras)
    server.replace_dispatcher()
    server.held.clear()
    video = server.ended(video_id)
    assert (video["status"], video["stream_broken"], "part_2" in server.runs) == ("completed", True, False)
    assert server.http.get(f"/v1/videos/{video_id}/stream").status_code == 409
