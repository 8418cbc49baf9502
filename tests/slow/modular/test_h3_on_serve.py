"""MiniMax-H3 on a Serve cluster, with a deployment for each stage."""

import copy

import pytest

from aiprod_components.media.footage import probe_footage
from aiprod_components.stages import stages_of
from aiprod_components.values import Footage
from tests.support.diffusers.asking import pattern, sent
from tests.support.faults.chaos import await_all
from tests.support.graph import PATIENCE
from tests.support.modular.original import BODY

pytestmark = [pytest.mark.timeout(3 * PATIENCE)]


@pytest.fixture
def pools(graph, h3, served):
    config = copy.deepcopy(dict(graph.config))
    miniature, api = config["applications"]
    like = next(each for each in miniature["deployments"] if each["name"] == "text_encoder") | {"ray_actor_options": {"num_cpus": 0.05}}
    deployments = [like | {"name": stage} for stage in stages_of(served().family)]
    args = {"name": "h3", "weights": str(h3), "precision": "float32", "reference": True}
    config["applications"].insert(1, {**miniature, "name": "h3", "args": args, "deployments": deployments})
    api["args"]["families"].append(args)
    graph.deploy(config, wait=True)
    yield graph
    graph.deploy(graph.config, wait=True)


def test_a_client_gets_a_video_with_sound_from_five_pools(pools, served):
    body = BODY | {"input_reference": sent(pattern(64))}
    with pools.client() as http:
        video = http.post("/v1/videos", json={"model": "h3", **body}).json()["id"]
        job = await_all(pools, [video], patience=PATIENCE)[video]
        assert job["status"] == "completed", job
        file = probe_footage(Footage(http.get(f"/v1/videos/{video}/content").content))
    assert {each["stage"] for each in job["stages"]} == set(stages_of(served().family))
    assert job["frames_sha256"] == served().make(**body)
    assert file.sound_seconds == pytest.approx(124 / 24, abs=0.1)
