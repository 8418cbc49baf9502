"""The faults of docs/internals/reliability.md.

Each strikes while a draft is computed, repairs what it broke, and returns when jobs flow again.
"""

import random
import time
from dataclasses import dataclass

from tests.support.cluster.network import until
from tests.support.cluster.nodes import Cluster
from tests.support.cluster.trickle import Trickle

STAGES = ("text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder")


@dataclass(frozen=True)
class Blow:
    """The job that was under way, when the fault began, and from when its recovery counts. `noticed`: when Ray declared a host dead."""

    job: str
    began: float
    counts_from: float
    noticed: float | None = None


def process_of(stage, replicas):
    (host,) = replicas.values()
    (process,) = host.find(f"ray::ServeReplica:miniature:{stage}")
    return process


def hold_in_draft(trickle: Trickle, denoiser):
    """Return a job in whose draft the denoiser's process is stopped, however fast this machine is."""
    for _ in range(30):
        job = trickle.start_draft()
        denoiser.suspend()
        time.sleep(1)  # for what it has reported to be written
        # A step reports 0 of 0 both at its begin and at its end; only the end leaves a receipt.
        ((step, receipts),) = trickle.sql("SELECT progress->>'step', stages FROM jobs WHERE id = %s", job)
        if step == "draft" and all(receipt["step"] != "draft" for receipt in receipts):
            return job
        denoiser.resume()
    raise AssertionError("every draft ended before the denoiser could be stopped")


def kill_replica(cluster: Cluster, stage, replicas, *, late_seconds=0.0):
    """Kill the process of a stage. A head that stands still meanwhile learns of it late, as on a busy machine."""
    process, (head,) = process_of(stage, replicas), cluster["head"].find("gcs_server")
    if late_seconds:
        head.suspend()
    process.kill()
    cluster.killed[stage].append(time.time())
    time.sleep(late_seconds)
    head.resume()


def await_new_replica(cluster: Cluster, stage, old):
    return until(lambda: (found := cluster.replicas(stage)).keys() - old and found, f"a new replica of {stage} runs", pause=0.5)


def crash(cluster: Cluster, trickle: Trickle, *, late_seconds=0.0):
    old = cluster.replicas("denoiser")
    job = hold_in_draft(trickle, process_of("denoiser", old))
    began = time.time()
    kill_replica(cluster, "denoiser", old, late_seconds=late_seconds)
    await_new_replica(cluster, "denoiser", old.keys())
    ready = time.time()
    trickle.await_flow()
    return Blow(job, began, ready)


def lose_worker(cluster: Cluster, trickle: Trickle, *, cut_seconds=None):
    """Kill the denoiser's host, or cut it off; then its node ends by itself, and its unit starts another."""
    (host,) = cluster.replicas("denoiser").values()
    job, began = trickle.start_draft(), time.time()
    host.kill() if cut_seconds is None else host.cut()
    noticed = await_notice(cluster, host)
    trickle.await_flow()
    if cut_seconds is None:
        cluster.start_worker(host.name)
    else:
        time.sleep(max(began + cut_seconds - time.time(), 0))
        host.heal()
        cluster.await_node(host)
    return Blow(job, began, began, noticed)


def reclaim_worker(cluster: Cluster, trickle: Trickle):
    """End the denoiser's node with SIGTERM, as a cloud does that takes a host back. Its step has no time to end."""
    old = cluster.replicas("denoiser")
    (host,) = old.values()
    job = hold_in_draft(trickle, process_of("denoiser", old))
    began = time.time()
    (raylet,) = host.find("raylet")
    raylet.terminate()
    noticed = await_notice(cluster, host)
    host.kill()
    trickle.await_flow()
    cluster.start_worker(host.name)
    return Blow(job, began, began, noticed)


def await_notice(cluster: Cluster, host):
    until(lambda: (nodes := cluster.nodes()) and host.address not in nodes, f"the head declares {host.name} dead", pause=0.5)
    return time.time()


def lose_head(cluster: Cluster, trickle: Trickle, *, seconds):
    job, began = trickle.start_draft(), time.time()
    cluster["head"].kill()
    time.sleep(seconds)
    trickle.await_flow()
    cluster.start_head()
    cluster.await_running()
    trickle.await_flow()
    return Blow(job, began, began)


def cut_store(cluster: Cluster, trickle: Trickle, *, store, seconds):
    host = cluster.network.hosts[store]
    job, began = trickle.start_draft(), time.time()
    host.cut()
    time.sleep(seconds)
    host.heal()
    healed = time.time()
    trickle.await_flow()
    return Blow(job, began, healed)


def lose_api(cluster: Cluster, trickle: Trickle):
    """Kill the host of the API that the trickle does not ask, while its dispatcher holds a job."""
    host = cluster["api2"]
    job, began = trickle.start_draft(owner=host.name), time.time()
    host.kill()
    noticed = await_notice(cluster, host)
    trickle.await_flow()
    cluster.start_worker(host.name)
    cluster.await_running()
    return Blow(job, began, began, noticed)


def start_second_cluster(cluster: Cluster, trickle: Trickle, *, seconds):
    """Start a cluster on the same table that has hosts for its API alone. Its hosts' names begin with `new-`."""
    second = Cluster(cluster.network, f"new-{random.getrandbits(24):x}-")
    began = time.time()
    second.start(["api1"])
    until(lambda: second.replicas("dispatcher"), "the second cluster has a dispatcher", pause=1)
    job = trickle.start_draft()
    time.sleep(seconds)
    trickle.await_flow()
    for name in ("api1", "head"):
        second[name].kill()
    return Blow(job, began, began)


def kill_at_random(cluster: Cluster, trickle: Trickle, *, times, seed=0):
    chance, killed = random.Random(seed), set()
    job, began = trickle.start_draft(), time.time()
    for _ in range(times):
        stage = chance.choice(STAGES)
        running = await_new_replica(cluster, stage, killed)
        kill_replica(cluster, stage, running)
        killed |= running.keys()
        time.sleep(chance.uniform(2, 12))
    trickle.await_flow()
    return Blow(job, began, began)
