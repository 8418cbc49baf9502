"""The example with two models in one process, with tiny weights on a real cluster and on the CPU."""

import copy
import os
import signal
from typing import Any

import pytest
import yaml

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import GrpcClient, ask_for
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.deployments.faults.counting import wait_for
from tests.support.graph import ROOT, TIMEOUT, Graph
from tests.support.tiny_models import write_model

MODELS = {"wan": "wan-2.2-5b", "flux": "flux-schnell"}
SMALL = {"prompt": "a red ball", "size": "64x64", "num_inference_steps": 2, "seed": 5}
LONG = {**SMALL, "model": "wan", "size": "192x192", "num_frames": 17, "num_inference_steps": 100}
pytestmark = [pytest.mark.timeout(3 * TIMEOUT)]


@pytest.fixture(scope="module")
def config(graph: Graph, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """The example's process beside the miniature. It stays, so conftest.py makes this the graph's last file."""
    gpu, _ = yaml.safe_load((ROOT / "examples/diffusers/two-models-24gb.yaml").read_text(encoding="utf-8"))["applications"]
    for args in gpu["args"]["families"]:
        args["weights"] = str(write_model(MODELS[args["name"]], tmp_path_factory.mktemp("model")))
    gpu["deployments"][0] |= {"ray_actor_options": {"num_cpus": 0.05}, "user_config": {"threads": 1}, "health_check_period_s": 2}
    made = copy.deepcopy(dict(graph.config))
    made["applications"][-1]["args"]["families"] += gpu["args"]["families"]
    made["applications"].insert(0, gpu)
    graph.deploy(made, wait=True)
    return made


@pytest.fixture(autouse=True)
def _undivided(graph: Graph, config: dict[str, Any]) -> None:
    graph.deploy(config, wait=True)


def finished(graph: Graph, *bodies: dict[str, Any]) -> list[dict[str, Any]]:
    with graph.client() as http:
        ids = [http.post("/v1/videos", json=body).raise_for_status().json()["id"] for body in bodies]
    ended = await_all(graph, ids, patience=TIMEOUT)
    assert {job["status"] for job in ended.values()} == {"completed"}, ended
    return [ended[each] for each in ids]


def test_one_process_serves_all_stages_of_two_models(graph: Graph, config: dict[str, Any]) -> None:
    wan = {**SMALL, "model": "wan", "num_frames": 5}
    jobs = finished(graph, wan, {**SMALL, "model": "flux"}, {**wan, "first_frame_model": "flux", "prompt": "a cat"})
    assert len({receipt["replica"] for job in jobs for receipt in job["stages"] if not receipt["cache_hit"]}) == 1
    (again,) = finished(graph, {**wan, "seed": 6})
    hits = {receipt["stage"]: receipt["cache_hit"] for receipt in again["stages"]}
    assert hits == {"text_encoder": True, "denoiser": False, "vae_decoder": False}
    with graph.client() as http:
        assert http.get("/readyz").status_code == 200
        described = http.get("/v1/graph").json()["families"]
    for model in MODELS:
        assert described[model]["status"] == "RUNNING" and {stage["replicas"] for stage in described[model]["stages"]} == {1}


@pytest.mark.slow
def test_partial_guidance_gives_the_same_frames_over_http_over_grpc_and_from_a_draft(graph: Graph) -> None:
    plain = {"model": "wan", "size": "64x64", "num_frames": 5, "num_inference_steps": 8, "seed": 1}
    partly = {**plain, "guidance_interval": (0.7, 1.0), "guidance_reuse_after": 0.125}
    bodies = [{"prompt": "a fox", **fields} for fields in (plain, partly, partly | {"draft": True})]
    guided, expected, draft = finished(graph, *bodies)
    with graph.client() as http, GrpcClient(f"127.0.0.1:{graph.grpc_port}") as grpc:
        ids = [http.post(f"/v1/videos/{draft['id']}/finish").json()["id"], grpc.create(ask_for("a fox", VideoSettings(**partly))).id]
    assert {job["frames_sha256"] for job in await_all(graph, ids, patience=TIMEOUT).values()} == {expected["frames_sha256"]}
    assert expected["frames_sha256"] != guided["frames_sha256"]


@pytest.mark.slow
def test_a_job_is_cancelled_between_steps_and_another_survives_the_process(graph: Graph, config: dict[str, Any]) -> None:
    with graph.client() as http:
        cancelled = http.post("/v1/videos", json={**LONG, "seed": 6}).json()["id"]
        wait_for(http, cancelled, stage="denoiser")
        assert http.post(f"/v1/videos/{cancelled}/cancel").json()["status"] == "cancelled"
        killed = http.post("/v1/videos", json={**LONG, "seed": 7}).json()["id"]
        wait_for(http, killed, stage="denoiser")
    (process,) = pids_of("stages", application="card")
    os.kill(process, signal.SIGKILL)
    assert await_all(graph, [killed], patience=TIMEOUT)[killed]["status"] == "completed"


@pytest.mark.slow
def test_the_stages_are_divided_anew_while_the_api_runs(graph: Graph, config: dict[str, Any]) -> None:
    gpu, *others = copy.deepcopy(config["applications"])
    large = {**gpu, "name": "large", "args": {**gpu["args"], "stages": ["denoiser"]}}
    gpu["args"]["stages"] = ["text_encoder", "vae_encoder", "vae_decoder", "optical_flow"]
    graph.deploy({**config, "applications": [gpu, large, *others]}, wait=True)
    (job,) = finished(graph, {**SMALL, "model": "flux", "prompt": "a dog"})
    text, draft, image = (receipt["replica"] for receipt in job["stages"])
    assert text == image != draft
