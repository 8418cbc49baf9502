"""serve_config.yaml on a real cluster: timings, two replicas, bad inputs, new LoRAs, what the caller holds"""

import asyncio
import json
import shutil
from pathlib import Path

import pytest
from ray import serve

from aiprod_components.lora.trained import publish, published_loras
from aiprod_components.stages import stages_of
from deployments.dispatcher.plan_runner import run_plan
from deployments.head.stages import find_stages
from testbed.servers.big_tensors import APPLICATION, deploy, make_plan
from tests.support.bodies import image_url, picture
from tests.support.deployments.small_plans import FAMILY, SMALL, small_plan
from tests.support.graph import TIMEOUT, Graph, serve_client

pytestmark = pytest.mark.timeout(TIMEOUT + 60)


@pytest.fixture(scope="module")
def http(graph: Graph):
    with graph.client() as client:
        yield client


def replicas():
    """Every running replica of every stage, by the id that it never shares."""
    states = serve_client().get_serve_details()["applications"]
    return {f"{r['replica_id']} {r['pid']}" for app in states.values() for d in app["deployments"].values() for r in d["replicas"]}


def test_the_answer_says_how_long_each_step_took_and_where(http):
    files = {"input_reference": ("first.png", picture(), "image/png")}
    answer = http.post("/v1/videos/sync", data={name: str(value) for name, value in SMALL.items()}, files=files)
    assert answer.status_code == 200, answer.text
    entries = [entry.split(";") for entry in answer.headers["server-timing"].split(", ")]
    steps = [name for name, *_ in entries]
    assert set(steps[:-2]) == {"prompt", "first_frame_half", "first_frame", "draft", "doubled", "refined", "sound", "video"}
    assert steps[-2:] == ["queue", "total"]
    milliseconds = {name: float(dur.removeprefix("dur=")) for name, dur, *_ in entries}
    assert sum(milliseconds[name] for name in steps[:-2]) <= milliseconds["total"] * 1.5
    assert ["draft", f"dur={milliseconds['draft']}", 'desc="denoiser"'] in entries


@pytest.mark.slow
def test_the_stage_reward_chooses_between_drafts(http):
    answer = http.post("/v1/videos/sync", json={**SMALL, "best_of": 2, "quality_threshold": 0.001})
    assert answer.status_code == 200, answer.text
    assert answer.headers["server-timing"].count('desc="reward"') == 2


def test_both_denoisers_make_the_same_frames(graph: Graph):
    async def four():
        stages = find_stages("miniature", stages=stages_of(FAMILY))
        return await asyncio.gather(*(run_plan(small_plan(num_inference_steps=8), handles=stages) for _ in range(4)))

    sealed = asyncio.run(four())
    assert len({s.open().frames_digest for s in sealed}) == 1
    assert len({receipt["replica"] for s in sealed for receipt in s.receipts if receipt["stage"] == "denoiser"}) == 2


BAD = {
    "NaN guidance": ({"guidance_scale": float("nan")}, "guidance_scale", "finite"),
    "an unknown field": ({"colour": "red"}, "colour", "the fields are"),
    "a truncated picture": ({"input_reference": image_url(picture()[:-30])}, "input_reference", "save it again"),
    "a picture 30,000 pixels wide": ({"input_reference": image_url(picture(30_000, 2))}, "input_reference", "16384"),
}


def test_bad_inputs_are_refused_by_name_and_harm_nobody(http):
    before = replicas()
    for name, (fields, param, way_out) in BAD.items():
        answer = http.post("/v1/videos/sync", content=json.dumps({**SMALL, **fields}), headers={"content-type": "application/json"})
        problem = answer.json()
        assert answer.status_code == problem["status"] == 400, name
        assert answer.headers["content-type"] == "application/problem+json" and len(answer.headers.get_list("x-request-id")) == 1, name
        assert problem["error"]["param"] == param and way_out in problem["detail"] and "Traceback" not in answer.text, name
    assert http.post("/v1/videos/sync", json={**SMALL, "model": "sora-2"}).status_code == 404
    assert http.get("/v1/nothing").json()["error"]["code"] == "not_found"
    assert "GET /openapi.json" in http.get("/v1/nothing").json()["detail"]
    assert "GET /openapi.json" in http.delete("/v1/models").json()["detail"]
    torn = http.post("/v1/videos/sync", content=b"--x\r\n", headers={"content-type": "multipart/form-data"})
    assert (torn.status_code, torn.json()["error"]["code"]) == (400, "invalid_request")
    assert http.post("/v1/videos/sync", json=SMALL).status_code == 200
    assert replicas() == before


def test_a_body_beyond_the_limit_is_refused(http):
    answer = http.post("/v1/videos/sync", content=b" " * 36_000_000, headers={"content-type": "application/json"})
    assert (answer.status_code, answer.json()["error"]["code"]) == (413, "body_too_large")


def test_a_lora_that_is_trained_while_the_server_runs_is_served_at_once(http, tmp_path, request):
    styled = SMALL | {"loras": [{"name": "fresh"}]}
    assert http.post("/v1/videos/sync", json=styled).status_code == 400
    shutil.copy(FAMILY.lora("distilled").path, file := tmp_path / "fresh.safetensors")
    publish(file, family="miniature")  # as `aiprod train` does at its end
    request.addfinalizer(published_loras("miniature")["fresh"].unlink)  # other tests share this server
    plain, changed = (http.post("/v1/videos/sync", json=body) for body in (SMALL, styled))
    assert changed.status_code == 200, changed.text
    assert plain.headers["x-aiprod-frames-sha256"] != changed.headers["x-aiprod-frames-sha256"]
    (model,) = http.get("/v1/models").json()["data"]
    assert {"name": "fresh", "component": "denoiser", "stages": ["denoiser"], "control": None, "fault": None} in model["loras"]


def resident_bytes():
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return int(status["VmRSS"].split()[0]) * 1024


@pytest.mark.slow
def test_the_runner_s_memory_does_not_grow_with_what_it_orders(graph: Graph):
    handles = deploy()
    try:
        asyncio.run(run_plan(make_plan(1), handles=handles))
        before = resident_bytes()
        answer = asyncio.run(run_plan(make_plan(100), handles=handles)).open()
        grown = resident_bytes() - before
    finally:
        serve.delete(APPLICATION)
    assert answer.sum == 50_000_000  # as many ones, of two bytes each
    assert grown < 20_000_000
