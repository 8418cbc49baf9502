"""Wan 2.2 on a Serve cluster: as two pools, on two ranks, and with a replica that is killed in mid-draft."""

import copy
import os
import signal
import time

import pytest
from ray.serve import get_deployment_handle

from aiprod_components.local import run_plan
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.stages import stages_of
from deployments.messages.orders import Order
from deployments.messages.step_file import from_bytes
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.ranks import ROUNDING
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.deployments.faults.counting import steps_of
from tests.support.graph import TIMEOUT

pytestmark = [pytest.mark.timeout(3 * TIMEOUT)]

SHARE = {"CPU": 0.05}
RANKS = {"placement_group_bundles": [SHARE, SHARE], "placement_group_strategy": "STRICT_PACK"}
MODELS = {"pools": {"split": True}, "sequence": {"parallel": "sequence"}, "guidance": {"parallel": "guidance"}, "long": {}}


@pytest.fixture
def serve(graph, folder_of):
    def deploy(name):
        config, args = copy.deepcopy(dict(graph.config)), {"precision": "float32", **MODELS[name]}
        miniature, api = config["applications"]
        like = next(each for each in miniature["deployments"] if each["name"] == "text_encoder") | {"ray_actor_options": {"num_cpus": 0.05}}
        folder = folder_of("wan-2.2-5b" if name == "long" else "wan-2.2-a14b")
        stages = stages_of(Served(folder, **args).family)
        deployments = [like | {"name": stage} | (RANKS if stage == "denoiser" and "parallel" in args else {}) for stage in stages]
        args |= {"name": name, "weights": str(folder)}
        config["applications"].insert(1, {**miniature, "name": name, "args": args, "deployments": deployments})
        api["args"]["families"].append(args)
        graph.deploy(config, wait=True)

    yield deploy
    graph.deploy(graph.config, wait=True)


def test_a_pool_for_each_stage_makes_the_frames_of_one_process(serve, graph, folder_of):
    serve("pools")
    asked = {"size": "64x64", "num_frames": 5, "num_inference_steps": 6}
    with graph.client() as http:
        video = http.post("/v1/videos", json={"model": "pools", "prompt": PROMPT, "seed": SEED, **asked}).json()["id"]
    job = await_all(graph, [video], patience=TIMEOUT)[video]
    assert job["status"] == "completed", job
    assert job["frames_sha256"] == Served(folder_of("wan-2.2-a14b")).make(**asked)
    stage_of_replica = {receipt["replica"]: receipt["stage"] for receipt in job["stages"]}
    assert sorted(stage_of_replica.values()) == ["denoiser", "denoiser_2", "text_encoder", "vae_decoder"]


@pytest.mark.slow
def test_two_pools_make_the_frames_of_one_denoiser_though_one_is_killed(serve, graph, folder_of):
    """The first transformer's steps take long enough for their state to be kept."""
    serve("pools")
    of_other_tests = set(graph.data.rglob("*.state"))
    asked = {"size": "256x256", "num_frames": 33, "num_inference_steps": 100}
    with graph.client() as http:
        video = http.post("/v1/videos", json={"model": "pools", "prompt": PROMPT, "seed": SEED, **asked}).json()["id"]
        while not (states := list(set(graph.data.rglob("*.state")) - of_other_tests)):
            assert http.get(f"/v1/videos/{video}").json()["status"] in ("queued", "in_progress")
            time.sleep(0.1)
    (denoiser,) = pids_of("denoiser", application="pools")
    os.kill(denoiser, signal.SIGKILL)
    kept = from_bytes(states[0].read_bytes()).open().open(CPU)["taken"]
    job = await_all(graph, [video], patience=TIMEOUT)[video]
    assert job["status"] == "completed", job
    assert job["frames_sha256"] == Served(folder_of("wan-2.2-a14b")).make(**asked)
    assert kept > 0 and steps_of("denoiser", application="pools") + steps_of("denoiser_2", application="pools") == 100 - kept


@pytest.mark.slow
@pytest.mark.parametrize("name", ["sequence", "guidance"])
def test_two_ranks_draw_what_one_denoiser_draws(name, serve, folder_of):
    serve(name)
    served = Served(folder_of("wan-2.2-a14b"))
    call = draft_of(served, size="48x48", num_frames=9)
    made = get_deployment_handle("denoiser", app_name=name).run.remote(Order("draft", call)).result(timeout_s=TIMEOUT).open()
    assert distance(latents_in(made), drawn(served.stages["denoiser"], call)) < ROUNDING


@pytest.mark.slow
def test_an_extension_samples_only_its_new_chunk_also_after_the_decoder_is_killed(serve, graph, folder_of):
    serve("long")
    asked = {"size": "64x64", "num_frames": 9, "num_inference_steps": 3}
    with graph.client() as http:
        source = http.post("/v1/videos", json={"model": "long", "prompt": PROMPT, "seed": SEED, **asked}).json()["id"]
        assert await_all(graph, [source], patience=TIMEOUT)[source]["status"] == "completed"
        os.kill(*pids_of("vae_decoder", application="long"), signal.SIGKILL)
        body = {"video": {"id": source}, "prompt": "a blue box", "seconds": 0.5, "stream": True}
        video = http.post("/v1/videos/extensions", json=body).json()["id"]
    job = await_all(graph, [video], patience=TIMEOUT)[video]
    assert (job["status"], job["num_frames"], job["warnings"]) == ("completed", 21, []), job
    assert steps_of("denoiser", application="long") == 3 + 3
    served = Served(folder_of("wan-2.2-5b"))
    longer = extend_request(served.read(**asked).request, prompt="a blue box", num_frames=12, family=served.family)
    assert job["frames_sha256"] == run_plan(longer.plan(served.family), stages=served.stages).frames_digest
