"""Two models of diffusers on one cluster beside the miniature, asked by OpenAI's own client."""

import copy
import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest
from openai import OpenAI

from aiprod_components.architectures import make_family
from aiprod_components.stages import stages_of
from tests.support.components.architectures.diffusers.asking import pattern, sent_video
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.deployments.faults.chaos import await_all, pids_of
from tests.support.deployments.faults.counting import steps_of, wait_for
from tests.support.graph import TIMEOUT, Graph

MODELS = {"wan": "wan-2.2-a14b", "flux": "flux-schnell"}
SMALL = {"num_frames": 5, "num_inference_steps": 2, "seed": 5}
LONG = {"num_frames": 17, "num_inference_steps": 100}


@pytest.fixture(scope="module")
def client(graph: Graph, folder_of: FolderOf) -> Iterator[OpenAI]:
    """Of the shared graph with Wan and FLUX.1; afterwards it is as it was."""
    config = copy.deepcopy(dict(graph.config))
    miniature, api = config["applications"]
    by_name = {deployment["name"]: deployment for deployment in miniature["deployments"]}
    for name, folder in MODELS.items():
        args = {"name": name, "weights": str(folder_of(folder)), "precision": "float32", "reference": True}
        named = [stage for stage in stages_of(make_family(**args)) if stage != "optical_flow"]  # as in the released configs
        deployments = [copy.deepcopy(by_name["text_encoder"]) | {"name": stage} for stage in named]
        for deployment in deployments:
            deployment["ray_actor_options"] = {"num_cpus": 0.05}
        config["applications"].insert(1, {**miniature, "name": name, "args": args, "deployments": deployments})
        api["args"]["families"].append(args)
    graph.deploy(config, wait=True)
    yield OpenAI(base_url=f"{graph.url}/v1", api_key="none", timeout=TIMEOUT)
    graph.deploy(graph.config, wait=True)


@pytest.mark.slow
@pytest.mark.timeout(3 * TIMEOUT)
def test_models_of_diffusers_are_served_beside_the_miniature(client: OpenAI, graph: Graph) -> None:
    for model, begins in (("wan", b"\0\0\0"), ("flux", b"\x89PNG"), ("miniature", b"\0\0\0")):
        more = {**SMALL, "num_frames": 1 if model == "flux" else 5}
        video = client.videos.create_and_poll(prompt="a red ball", model=model, size="64x64", extra_body=more)  # type: ignore[arg-type]
        assert video.status == "completed", video
        assert client.videos.download_content(video.id).read().startswith(begins)

    begun = client.videos.create_and_poll(
        prompt="a red ball",
        model="miniature",
        size="64x64",  # type: ignore[arg-type]
        extra_body={**SMALL, "first_frame_model": "flux"},
    )
    steps = [receipt["step"] for receipt in begun.model_dump()["stages"]]
    assert begun.status == "completed" and steps.index("still") < steps.index("first_frame"), begun

    clip = {"reference_video": sent_video([pattern(64, shift=shift) for shift in (0, 9)])}
    assert client.videos.create_and_poll(prompt="motion", model="wan/optical_flow", extra_body=clip).status == "completed"

    with graph.client() as http:
        cancelled = begin(client, seed=6)
        wait_for(http, cancelled, stage="denoiser")
        assert http.post(f"/v1/videos/{cancelled}/cancel").status_code == 200
        assert steps_of("denoiser", application="wan") < SMALL["num_inference_steps"] + LONG["num_inference_steps"], (
            "it stopped between steps"
        )
        assert await_all(graph, [cancelled], patience=TIMEOUT)[cancelled]["status"] == "cancelled"

        killed = begin(client, seed=7)
        wait_for(http, killed, stage="denoiser")
        (denoiser,) = pids_of("denoiser", application="wan")
        os.kill(denoiser, signal.SIGKILL)
        job = await_all(graph, [killed], patience=TIMEOUT)[killed]
        assert job["status"] == "completed" and pids_of("denoiser", application="wan") != [denoiser], job


def begin(client: OpenAI, *, seed: int) -> Any:
    """Ask Wan for a video of many steps; return its id."""
    return client.videos.create(prompt="a blue ball", model="wan", size="192x192", extra_body={**LONG, "seed": seed}).id  # type: ignore[arg-type]
