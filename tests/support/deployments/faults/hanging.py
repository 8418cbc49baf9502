"""Make a sampler step hang in a running graph, and report what happens to its job and its replica."""

import os
import tempfile
import threading
import time
from pathlib import Path

import psutil
import ray
from ray import serve

from tests.support.deployments.faults.chaos import await_all, pids_of, request
from tests.support.graph import TIMEOUT, serve_client

HUNG_SECONDS = 1.0
REPLACING_SECONDS = 200.0  # less than Serve would wait for a call that is never answered


def hang_a_step(graph, *, number, lower_limit=None):
    """Block the next step of an idle server's denoiser, as a stuck kernel would.

    The replica gets a short `hung_seconds` as it hangs. Or it keeps its own, and `lower_limit` is called then.
    """
    deadline = time.monotonic() + REPLACING_SECONDS
    replicas = _await_denoisers(deadline)
    with tempfile.TemporaryDirectory() as folder, graph.client() as client:
        marker = Path(folder) / "pid"
        for replica in replicas:
            actor = ray.get_actor(replica["actor_name"], namespace="serve")
            ray.get(actor.__ray_call__.remote(_make_fault(marker, sets_limit=lower_limit is None)))
        started = time.monotonic()
        video_id = client.post("/v1/videos", json=request(number)).json()["id"]
        if lower_limit is not None:
            while not marker.exists():
                assert time.monotonic() < deadline
                time.sleep(0.2)
            lower_limit()
        video = await_all(graph, [video_id], patience=TIMEOUT)[video_id]
        seconds = time.monotonic() - started
        pid = int(marker.read_text(encoding="utf-8"))
    while _is_running(pid) and time.monotonic() < deadline:
        time.sleep(0.2)
    _await_denoisers(deadline)
    return {
        "hung_seconds": HUNG_SECONDS,
        "status": video["status"],
        "seconds": round(seconds, 1),
        "is_replaced": not _is_running(pid) and pid not in pids_of("denoiser"),
    }


def _make_fault(marker, *, sets_limit):
    """Return a function for each replica's process. The first of them to take a step hangs."""

    def install(actor):
        from deployments.config.settings import StageConfig

        replica = serve.get_replica_context().servable_object._replica
        stage = replica._stage.stage

        def step(states):
            del stage.step
            try:
                with marker.open("x", encoding="utf-8") as file:
                    file.write(str(os.getpid()))
            except FileExistsError, FileNotFoundError:
                return stage.step(states)
            if sets_limit:  # only here: the cluster's other tests keep the default
                replica._thread.watchdog.config = StageConfig(hung_seconds=HUNG_SECONDS)
            return threading.Event().wait()

        stage.step = step

    return install


def _await_denoisers(deadline):
    """Return the denoiser's replicas once all of them run."""
    while True:
        application = serve_client().get_serve_details()["applications"]["miniature"]
        denoiser = application["deployments"]["denoiser"]
        running = [each for each in denoiser["replicas"] if each["state"] == "RUNNING"]
        if len(running) == denoiser["target_num_replicas"]:
            return running
        assert time.monotonic() < deadline, denoiser
        time.sleep(0.2)


def _is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
