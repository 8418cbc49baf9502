"""A stage changes its weights under load: every request is answered, with old or new weights."""

import copy
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import httpx2
import pytest
import torch
from ray import serve

from aiprod_components.architectures import make_family
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.pipelines import parse_request
from deployments.dispatcher.known_weights import PUBLISHED_TTL_SECONDS
from tests.support.components.families.other_weights import perturbed
from tests.support.deployments.faults.chaos import pids_of
from tests.support.graph import THREADS, TIMEOUT, Graph, deployment_of
from tests.support.loopback import LOOPBACK
from tests.support.threads import torch_threads

pytestmark = [pytest.mark.timeout(TIMEOUT + 60)]

FAMILY = make_family("miniature")
ASKED = {"prompt": "a red ball", "num_frames": 5, "num_inference_steps": 2, "pipeline": "ti2vid_one_stage"}
EVERY = 2.0  # seconds between two requests
CLIENTS = 3


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    return perturbed(tmp_path_factory.mktemp("weights") / "other", "denoiser")


@pytest.fixture(scope="module")
def http(graph: Graph):
    with graph.client() as client:
        yield client


@pytest.fixture
def upgrade(graph: Graph):
    """Deploys the running config with these weights of the denoiser, as `serve deploy` does; afterwards it is as it was."""
    before, digest = graph.config, denoiser_of(graph)["weights"]

    def deploy(weights):
        config = copy.deepcopy(dict(before))
        deployment_of(config, "denoiser")["user_config"] |= {} if weights is None else {"weights": weights}
        graph.deploy(config)

    yield deploy
    deploy(None)
    wait_until(lambda: is_running() and denoiser_of(graph)["weights"] == digest)


def wait_until(true):
    began = time.monotonic()
    while not true():
        assert time.monotonic() - began < TIMEOUT, "that does not come true"
        time.sleep(0.2)


def is_running():
    return serve.status().applications["miniature"].status == "RUNNING"


def denoiser_of(graph: Graph):
    stages = httpx2.get(f"{graph.url}/v1/graph", **LOOPBACK, timeout=30).json()["families"]["miniature"]["stages"]
    return next(stage for stage in stages if stage["name"] == "denoiser")


class Load:
    """Short videos, a few at a time, so that a slow machine gets fewer; their seeds are in no other test's requests."""

    def __init__(self, http, *, first_seed):
        self._http, self._stop, self._seed = http, threading.Event(), first_seed
        self._clients = ThreadPoolExecutor(CLIENTS + 1)
        self.answers = []
        self._asking = self._clients.submit(self._ask)

    def _ask(self):
        while not self._stop.wait(EVERY):
            if sum(not answer.done() for answer in self.answers) < CLIENTS:
                self.one()

    def one(self):
        self._seed += 1
        body = {**ASKED, "size": "64x64", "seed": self._seed}
        self.answers.append(self._clients.submit(self._http.post, "/v1/videos/sync", json=body))
        return self.answers[-1]

    def end(self):
        self._stop.set()
        self._asking.result()
        first = self._seed - len(self.answers) + 1
        return [(first + number, answer.result()) for number, answer in enumerate(self.answers)]


def digest_here(seed, stages):
    plan = parse_request({**ASKED, "height": 64, "width": 64, "seed": seed}, family=FAMILY).plan(FAMILY)
    video = run_plan(plan, stages=stages)
    return video.frames_digest


@pytest.fixture(scope="module")
def here(other):
    """The old weights and the new ones in this process, with as many threads as on the cluster."""
    with torch_threads(THREADS):
        families = {"old": FAMILY, "new": with_weights(FAMILY, "denoiser", other)}
        yield {name: LocalStages(family, device=torch.device("cpu")) for name, family in families.items()}


def made_by(answers, here):
    """For each answer whose weights made exactly these frames."""
    said = []
    for seed, answer in answers:
        assert answer.status_code == 200, answer.text
        made = answer.headers["x-aiprod-frames-sha256"]
        said.append(next((name for name, stages in here.items() if digest_here(seed, stages) == made), "neither"))
    return said


def test_other_weights_come_and_go_under_load_and_every_request_is_answered(graph: Graph, http, upgrade, other, here):
    pids, load, digest = pids_of("denoiser"), Load(http, first_seed=710_000), denoiser_of(graph)["weights"]
    settled, expected = [load.one()], ["old"]
    settled[0].result()
    for weights, is_new in ((str(other), True), (None, False)):
        upgrade(weights)
        wait_until(lambda is_new=is_new: (denoiser_of(graph)["weights"] != digest) is is_new)  # the first replica has changed
        wait_until(is_running)
        time.sleep(PUBLISHED_TTL_SECONDS)
        settled, expected = [*settled, load.one()], [*expected, "new" if is_new else "old"]
        settled[-1].result()
    answers = load.end()
    said = made_by(answers, here)
    assert set(said) == {"old", "new"} and [said[load.answers.index(answer)] for answer in settled] == expected
    assert pids_of("denoiser") == pids


@pytest.mark.slow
def test_a_broken_file_changes_nothing_but_what_the_graph_says(graph: Graph, http, upgrade, here, tmp_path):
    broken = perturbed(tmp_path / "broken", "denoiser") / "denoiser.safetensors"
    broken.write_bytes(broken.read_bytes()[:-1000])
    os.utime(broken, (1, 1))  # or it may still be being copied
    pids, load = pids_of("denoiser"), Load(http, first_seed=720_000)
    upgrade(str(broken.parent))
    wait_until(lambda: "fault" in denoiser_of(graph))
    wait_until(is_running)
    load.one().result()
    assert set(made_by(load.end(), here)) == {"old"}
    assert "broken/denoiser.safetensors is not a whole safetensors file" in denoiser_of(graph)["fault"]
    assert str(tmp_path) not in denoiser_of(graph)["fault"]
    assert pids_of("denoiser") == pids
    upgrade(None)
    wait_until(lambda: "fault" not in denoiser_of(graph))
