"""The samplers and the decoder of a shared process use one group of ranks alternately, on Ray Serve with gloo."""

import time
from functools import partial

import pytest

from aiprod_components.local import run_plan
from aiprod_components.media.decode import decode_video
from deployments.config.defaults import SHARED, SHARED_BUILDER
from tests.support import tiny_models
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.graph import TIMEOUT, graph_config, running_graph
from tests.support.rank_actors import followers

pytestmark = [pytest.mark.slow, pytest.mark.cluster, pytest.mark.timeout(6 * TIMEOUT)]

SHARE = {"CPU": 0.05}
GROUP = {"placement_group_bundles": [SHARE, SHARE], "placement_group_strategy": "STRICT_PACK", "ray_actor_options": {"num_cpus": 0.05}}
# A model's folder, its args, a request whose frames have several tiles, and its stages that take ranks.
MODELS = {
    "h3": (tiny_models.write_h3, {}, {"size": "288x64", "num_frames": 124, "num_inference_steps": 3}, ("denoiser", "vae_decoder")),
    "wan": (
        partial(tiny_models.write_model, "wan-2.2-a14b"),
        {"tiling": "always"},
        {"size": "320x64", "num_frames": 5, "num_inference_steps": 4},
        ("denoiser", "vae_decoder"),
    ),
    "ltx2": (
        partial(tiny_models.make_folder, version="2.3"),
        {"tiling": "always", "variant": "distilled"},
        {"size": "1024x64", "num_frames": 9},
        ("denoiser", "refiner", "vae_decoder"),
    ),
}
ROUNDING = 1.0  # of 255, on average: frames that differ by rounding are encoded differently


class Group:
    """A model that is served on two ranks, and the same in this process."""

    def __init__(self, graph, alone, fields, stages):
        self.graph = graph
        self.stages = stages
        self._alone = alone
        self._fields = fields

    def create(self, http, seed):
        return http.post("/v1/videos", json={"model": "it", "prompt": PROMPT, "seed": seed, **self._fields}).json()["id"]

    def check(self, http, video, seed):
        job = await_all(self.graph, [video], patience=2 * TIMEOUT)[video]
        assert job["status"] == "completed", job
        expected = run_plan(self._alone.read(**self._fields, seed=seed).plan, stages=self._alone.stages).data
        made, expected = (decode_video(data).float() for data in (http.get(f"/v1/videos/{video}/content").content, expected))
        assert (made - expected).abs().mean() < ROUNDING
        return job


@pytest.fixture(scope="module", params=MODELS)
def group(request, tmp_path_factory):
    write, args, fields, stages = MODELS[request.param]
    folder, args = write(tmp_path_factory.mktemp(request.param) / "model"), {"precision": "float32", "video_crf": 1, **args}
    families = {"families": [{"name": "it", "weights": str(folder), **args}]}
    config = graph_config()
    process, api = config["applications"]
    deployment = {"name": SHARED, "health_check_period_s": 1, "user_config": {"threads": 1}, **GROUP}
    process |= {"name": "group", "import_path": SHARED_BUILDER, "args": families, "deployments": [deployment]}
    api["args"] = families
    alone = Served(folder, **args)
    with running_graph(config, modules=alone.family.architecture.preloads) as graph:
        yield Group(graph, alone, fields, stages)


def test_its_video_is_that_of_one_process(group):
    with group.graph.client() as http:
        job = group.check(http, group.create(http, SEED), SEED)
    assert len(followers()) == 1 and len({receipt["replica"] for receipt in job["stages"]}) == 1
    assert {receipt["stage"] for receipt in job["stages"] if set(receipt.get("ranks") or ()) == {2}} == set(group.stages) - {"vae_decoder"}


@pytest.mark.long
def test_a_job_outlives_a_rank_that_is_lost_in_any_stage(group):
    with group.graph.client() as http:
        for seed, stage in enumerate(group.stages):
            (first,), (follower,) = pids_of(SHARED, application="group"), followers()
            follower.suspend()
            video = group.create(http, seed)
            creep_into(stage, follower, partial(http.get, f"/v1/videos/{video}"))
            follower.kill()
            group.check(http, video, seed)
            assert first not in pids_of(SHARED, application="group")


def creep_into(stage, follower, poll):
    """Let a suspended rank run for moments, until the job waits for it in this stage."""
    while True:
        time.sleep(0.1)
        job = poll().json()
        assert job["status"] in ("queued", "in_progress"), job
        if (job["current"] or {}).get("stage") == stage:
            return
        follower.resume()
        time.sleep(0.01)
        follower.suspend()
