"""Autoscaling on labelled raylets, from zero and back: stages run in their pools, and no work is lost.

`--log-cli-level=INFO` shows how long each change takes.
"""

import copy
import logging
import os
import signal
import time
from collections import Counter
from itertools import pairwise

import httpx2
import pytest

from deployments.config.autoscaling import PolicyArgs
from tests.support.deployments.faults.counting import wait_for
from tests.support.deployments.scaling.cluster import POOLS, STAGES, PooledCluster, pooled_cluster, pooled_config
from tests.support.graph import TIMEOUT, deployment_of
from tests.support.loopback import LOOPBACK

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(2 * TIMEOUT)]

log = logging.getLogger(__name__)

# A draft of many steps: it is several times the work of its refinement, which has as many as ever.
JOB = {"prompt": "a red ball", "num_frames": 17, "size": "128x128", "num_inference_steps": 100}
BURST = 3
NEEDED = ("text_encoder", "denoiser", "upsampler", "refiner", "vae_decoder")


@pytest.fixture(scope="module")
def cluster(request, tmp_path_factory):
    """Start a cluster that tests share. A test that names a pool to leave out gets a new one."""
    missing = getattr(request, "param", None)
    began = time.monotonic()
    pools = {pool: gpus for pool, gpus in POOLS.items() if pool != missing}
    with pooled_cluster(pooled_config(), pools=pools, data=tmp_path_factory.mktemp("data")) as running:
        while readiness(running).get("status") != "ready":
            assert time.monotonic() - began < TIMEOUT
            time.sleep(0.5)
        told("cluster ready", began)
        yield running


def told(what, began):
    log.info("%s: %.1f s", what, time.monotonic() - began)


def readiness(cluster: PooledCluster):
    try:
        return httpx2.get(f"{cluster.url}/readyz", timeout=30, **LOOPBACK).json()
    except httpx2.HTTPError, ValueError:
        return {}


def ask(client, **more):
    return client.post("/v1/videos", json={**JOB, **more}).raise_for_status().json()["id"]


def await_videos(client, ids):
    """As they are at their end."""
    videos, deadline = {}, time.monotonic() + TIMEOUT
    while len(videos) < len(ids):
        assert time.monotonic() < deadline, videos
        for each in set(ids) - videos.keys():
            video = client.get(f"/v1/videos/{each}").json()
            if video["status"] not in ("queued", "in_progress"):
                videos[each] = video
        time.sleep(0.3)
    return videos


def assert_made_once(videos):
    for video in videos.values():
        assert video["status"] == "completed", video
        assert set(Counter(line["step"] for line in video["stages"]).values()) == {1}


def assert_in_pools(cluster: PooledCluster, samples):
    """Every replica that was seen, on a node with its pool's label."""
    pool_of = cluster.ask("labels")
    for stage in NEEDED:
        assert {pool_of[node] for sample in samples for node in sample.nodes[stage]} == {STAGES[stage][0]}, stage


@pytest.mark.parametrize("cluster", ["refine"], indirect=True)
@pytest.mark.slow
def test_a_job_waits_for_a_missing_pool_and_is_made_when_it_starts(cluster: PooledCluster):
    assert set(cluster.sample().targets.values()) == {0} and readiness(cluster)["unplaced"] == {}
    with cluster.client() as client, cluster.watched() as samples:
        began = time.monotonic()
        video = ask(client, seed=1, num_inference_steps=8)
        while "miniature.refiner" not in (unplaced := readiness(cluster)["unplaced"]):
            assert time.monotonic() - began < TIMEOUT
            time.sleep(0.5)
        assert "label aiprod-pool=refine" in unplaced["miniature.refiner"]
        told("missing pool named", began)
        while (found := client.get(f"/v1/videos/{video}").json())["status"] != "queued" or not found["stages"]:  # until it is given back
            assert time.monotonic() - began < TIMEOUT
            time.sleep(0.5)
        cluster.ask("add", "refine", POOLS["refine"])
        (made,) = await_videos(client, [video]).values()
        assert made["status"] == "completed" and set(Counter(line["step"] for line in made["stages"]).values()) == {1}, made
        assert max(line["attempt"] for line in made["stages"]) > 1
        told("first video from zero", began)
        assert readiness(cluster)["unplaced"] == {}
    assert_in_pools(cluster, samples)


def test_stages_go_to_zero_and_a_burst_gets_replicas_by_its_work(cluster: PooledCluster):
    with cluster.client() as client:  # until a video has shown each stage's speed, Serve's count of calls decides
        await_videos(client, [ask(client, seed=0, num_inference_steps=8)])
    began = time.monotonic()
    cluster.wait_until(lambda sample: not any(sample.targets.values()) and not any(sample.states.values()))
    told("to zero", began)
    assert readiness(cluster)["status"] == "ready"

    with cluster.client() as client, cluster.watched() as samples:
        began = time.monotonic()
        videos = await_videos(client, [ask(client, seed=seed) for seed in range(2, 2 + BURST)])
        ended = time.monotonic()
    told("the burst's videos", began)
    for before, sample in pairwise(samples):
        if sample.states != before.states:
            log.info("%.1f s: %s", sample.at - began, {stage: dict(states) for stage, states in sample.states.items() if states})
    assert_made_once(videos)  # in any attempt: a job that waits for a first replica is requeued while the head is slow to answer
    assert_in_pools(cluster, samples)
    # No call has reached the refiner then. Later it may rightly get a second replica, if several drafts end at once.
    at_first = next(sample.targets for sample in samples if sample.targets["denoiser"] >= 2)
    assert at_first["refiner"] == 1 < STAGES["refiner"][2], at_first
    # A stage that waits for what feeds it stays.
    there = [sample.targets["vae_decoder"] for sample in samples if sample.at < ended - 3]
    assert 0 not in there[there.index(1) :]


@pytest.mark.slow
def test_a_replica_that_is_scaled_away_in_a_draft_finishes_it(cluster: PooledCluster):
    def scale(count):
        config = copy.deepcopy(cluster.config)
        deployment_of(config, "denoiser")["autoscaling_config"] |= {"min_replicas": count, "max_replicas": count}
        cluster.ask("deploy", config)

    scale(2)
    cluster.wait_until(lambda sample: sample.states["denoiser"] == {"RUNNING": 2})
    pids = [replica["pid"] for replica in cluster.deployments()["denoiser"]["replicas"]]
    with cluster.client() as client:
        ids = []
        for seed in (20, 21):  # the second goes to the replica that has none
            ids.append(ask(client, seed=seed, num_frames=33))
            wait_for(client, ids[-1], stage="denoiser", done=0)
        try:
            for pid in pids:  # so that both drafts last until Serve has chosen one, however fast this machine is
                os.kill(pid, signal.SIGSTOP)
            scale(1)
            (leaving,) = cluster.wait_until(lambda sample: sample.stopping["denoiser"]).stopping["denoiser"]
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        videos = await_videos(client, ids)
    cluster.ask("deploy", cluster.config)
    assert_made_once(videos)
    assert {line["attempt"] for video in videos.values() for line in video["stages"]} == {1}
    assert leaving in {line["replica"] for video in videos.values() for line in video["stages"] if line["stage"] == "denoiser"}


@pytest.mark.slow
def test_while_the_dispatcher_is_silent_serves_own_count_of_calls_decides(cluster: PooledCluster):
    """Its last word is that there is no work, by which no stage would have more than one."""
    with cluster.client() as client:  # until a video has shown each stage's speed, Serve's count of calls decides anyway
        await_videos(client, [ask(client, seed=200, num_inference_steps=8)])
    cluster.wait_until(lambda sample: not any(sample.targets.values()))
    (dispatcher,) = cluster.deployments("api")["dispatcher"]["replicas"]
    os.kill(dispatcher["pid"], signal.SIGSTOP)
    try:
        time.sleep(PolicyArgs().stale_seconds)  # otherwise the calls could end while its last word still counts
        began = time.monotonic()
        cluster.ask("call", JOB, 4 * BURST)
        cluster.wait_until(lambda sample: sample.targets["denoiser"] >= 2)
        told("more than one for calls of which the silent dispatcher does not know", began)
    finally:
        cluster.ask("cancel")
        os.kill(dispatcher["pid"], signal.SIGCONT)
