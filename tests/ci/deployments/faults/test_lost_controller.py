"""Serve's controller dies while it stops replicas. The next one takes them for running, although they have shut down."""

import os
import signal
import time

import psutil
import pytest

from tests.support.cluster.network import until
from tests.support.deployments.faults.chaos import CONTROLLER, Blow, await_all, pids_of, request, strike
from tests.support.graph import TIMEOUT, deployment_of, graph_config, running_graph

pytestmark = [pytest.mark.slow, pytest.mark.cluster, pytest.mark.timeout(3 * TIMEOUT)]

STOPPED = ("denoiser", "dispatcher", "ingress")
DRAIN_SECONDS = 3.0  # an idle replica shuts down after two


def running():
    return {pid for name in STOPPED for pid in pids_of(name)}


def send(number, pids):
    for pid in pids:
        os.kill(pid, number)


def test_replicas_that_a_lost_controller_has_shut_down_are_replaced():
    config = graph_config()
    for name in STOPPED:
        deployment = deployment_of(config, name)
        deployment.update(num_replicas=1, health_check_period_s=1, health_check_timeout_s=3, graceful_shutdown_timeout_s=TIMEOUT)
    with running_graph(config) as graph:
        old = running()
        send(signal.SIGSTOP, old)
        until(lambda: len(running() - old) == len(STOPPED), "the controller has replaced them")
        new = running()
        send(signal.SIGSTOP, pids_of(CONTROLLER))
        send(signal.SIGKILL, new)  # of two replicas, the next controller would keep either
        send(signal.SIGCONT, old)
        time.sleep(DRAIN_SECONDS)
        assert strike(Blow(CONTROLLER))

        until(lambda: not any(map(psutil.pid_exists, old)), "they have ended")
        until(lambda: len(running()) == len(STOPPED), "their successors run")
        with graph.client() as client:
            video_id = client.post("/v1/videos", json=request(0)).raise_for_status().json()["id"]
        assert await_all(graph, [video_id], patience=TIMEOUT)[video_id]["status"] == "completed"
