"""serve_config.yaml on a real cluster: the same frames as in this process, and what runs"""

import json
import time
from pathlib import Path
from unittest.mock import Mock

import pytest
import ray
from ray import serve
from ray.util.state import list_actors

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_components.errors import InvalidRequestError, UnavailableError
from aiprod_components.local import LocalStages, best_device
from aiprod_components.local import run_plan as run_here
from aiprod_components.pipelines import pipelines_of
from deployments.head.stages import find_stages
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import body_for
from tests.support.deployments.small_plans import FAMILY, SMALL
from tests.support.graph import THREADS, TIMEOUT, Graph, serve_client
from tests.support.parameters import slow_but
from tests.support.processes import read_commands
from tests.support.threads import torch_threads

pytestmark = pytest.mark.timeout(TIMEOUT + 60)

CORE_PIPELINES = ("ti2vid_two_stages", "ti2vid_one_stage", "distilled", "ic_lora", "keyframe_interpolation")


@pytest.fixture(scope="module")
def here():
    """The stages in this process, with as many threads as on the cluster."""
    with torch_threads(THREADS):
        yield LocalStages(FAMILY, device=best_device())


@pytest.fixture(scope="module")
def http(graph: Graph):
    with graph.client() as client:
        yield client


@pytest.fixture(scope="module", autouse=True)
def unused_root(graph):
    """The family's root before any of these tests has called it."""
    return serve_client().get_serve_details()["applications"]["miniature"]["deployments"]["family"]


def test_a_familys_root_has_no_process_until_a_call_which_it_refers_to_the_api(unused_root):
    assert (unused_root["status"], unused_root["replicas"]) == ("HEALTHY", [])
    with pytest.raises(InvalidRequestError, match=r'get_app_handle\("api"\)'):
        serve.get_app_handle("miniature").generate.remote("a red ball").result()


@pytest.mark.usefixtures("graph")
def test_who_asks_for_rays_dashboard_learns_at_once_that_there_is_none(monkeypatch):
    monkeypatch.setattr("ray._private.utils.time", Mock(wraps=time, sleep=lambda _: pytest.fail("Ray waits for the dashboard")))
    with pytest.raises(ConnectionError, match="Could not read 'dashboard'"):
        list_actors(address=ray.get_runtime_context().gcs_address)  # another cluster may run beside this one


@pytest.mark.usefixtures("graph")
def test_the_dashboards_server_which_asks_the_clouds_metadata_addresses_does_not_run():
    programs = {Path(word).name for command in read_commands().values() for word in command[:3]}
    assert "raylet" in programs and "dashboard.py" not in programs


@pytest.mark.parametrize("pipeline", slow_but(pipelines_of(FAMILY), *CORE_PIPELINES))
def test_the_same_frames_in_this_process_by_handle_over_http_and_over_grpc(pipeline, here, http, graph):
    body = body_for(pipeline) | ({"size": "32x32"} if pipeline in CORE_PIPELINES else {})
    plan = RequestReader({FAMILY.name: FAMILY}).read(parse_json(json.dumps(body).encode())).plan
    expected = run_here(plan, stages=here)
    prompt = body.pop("prompt")
    by_handle = serve.get_app_handle("api").generate.remote(prompt, VideoSettings(more=body)).result()
    answer = http.post("/v1/videos/sync", json={"prompt": prompt, **body})
    assert answer.status_code == 200 and answer.headers["content-type"] == expected.media_type
    assert answer.headers["x-aiprod-frames-sha256"] == by_handle.frames_sha256 == expected.frames_digest
    assert (answer.headers["x-aiprod-seed"], answer.headers["x-aiprod-pipeline"]) == ("3", pipeline)
    with GrpcClient(f"127.0.0.1:{graph.grpc_port}") as client:
        events = list(client.generate(ask_for(prompt, VideoSettings(more=body))))
        assert client.get(events[0].video.id).frames_sha256 == expected.frames_digest


@pytest.mark.usefixtures("graph")
def test_a_family_that_is_not_deployed_may_come():
    with pytest.raises(UnavailableError, match="model ltx2 is not running yet"):
        find_stages("ltx2", stages=["denoiser"])


def test_the_server_says_what_it_is(http):
    assert http.get("/healthz").json() == {"status": "alive"}
    applications = {"miniature": "RUNNING", "api": "RUNNING"}
    assert http.get("/readyz").json() == {"status": "ready", "applications": applications, "unplaced": {}}
    assert set(http.get("/v1/models").json()["data"][0]["pipelines"]) == set(pipelines_of(FAMILY))
    assert http.post("/v1/plans", json=SMALL).json()["totals"]["network_calls"] == 2 * 2 + 2 + 1 + 3 + 1 + 1
    assert [http.get(page).status_code for page in ("/docs", "/redoc")] == [200, 404]
    assert {"/v1/videos/sync", "/v1/plans", "/v1/models", "/healthz", "/readyz"} <= set(http.get("/openapi.json").json()["paths"])
