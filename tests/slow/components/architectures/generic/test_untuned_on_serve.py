"""A model on the generic path runs on Ray Serve, in the layout that `aiprod serve` makes for it."""

import pytest

from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod_components.architectures import ARCHITECTURES
from deployments.config.serve_config import check_config
from testbed.models.tiny_untuned import write_untuned
from tests.support.components.architectures.generic.fixtures import ASKED, IMAGE, digest_of, frames_of, load, sent_image
from tests.support.graph import graph_config, running_graph


@pytest.mark.cluster
def test_a_model_without_a_text_encoder_makes_the_frames_of_diffusers(tmp_path):
    write_untuned("stable-video-diffusion", folder := tmp_path / "model")
    make_cpu_config({"name": "svd", "weights": str(folder), "precision": "float32"}, cpus=1).write(tmp_path / "config.yaml")
    config = graph_config() | {"applications": check_config(tmp_path / "config.yaml")["applications"]}
    with running_graph(config, modules=ARCHITECTURES["generic"].preloads) as graph, graph.client() as http:
        asked = http.post("/v1/videos", json=ASKED | {"input_reference": sent_image(), "motion_bucket_id": 40}).raise_for_status().json()
        while (video := http.get(f"/v1/videos/{asked['id']}", params={"wait": 60}).json())["status"] in ("queued", "in_progress"):
            pass
    assert video["frames_sha256"] == digest_of(frames_of(load(folder), image=IMAGE, motion_bucket_id=40)), video
