"""Strike each fault three times, and 50 replicas at random: `make faults-cluster` writes docs/reliability_hosts.json.

tests/cluster/run .venv/bin/python -m tests.cluster.measure [FAULT ...]
"""

import json
import sys
import tempfile
import time
from collections import defaultdict
from functools import partial
from pathlib import Path

from aiprod_components.devices.cores import usable_cores
from tests.support.cluster import faults
from tests.support.cluster.network import ROOT, Network
from tests.support.cluster.nodes import POOLS, Cluster
from tests.support.cluster.stores import start_stores
from tests.support.cluster.trickle import Trickle

RESULT = ROOT / "docs/reliability_hosts.json"
ROUNDS = 3
FAULTS = {
    "crash": faults.crash,
    "crash_known_late": partial(faults.crash, late_seconds=3),
    "worker_killed": faults.lose_worker,
    "worker_cut_off": partial(faults.lose_worker, cut_seconds=90),
    "head_gone": partial(faults.lose_head, seconds=90),
    "database_cut_off": partial(faults.cut_store, store="postgresql", seconds=60),
    "bucket_cut_off": partial(faults.cut_store, store="s3", seconds=60),
    "api_killed": faults.lose_api,
    "second_cluster": partial(faults.start_second_cluster, seconds=20),
    "random_kills": partial(faults.kill_at_random, times=50),
}


def measure(cluster: Cluster, key: str, fault):
    """Strike once. Times are seconds; `flows_after` and `struck_job_after` count from the fault, the healing, or the new replica."""
    cluster.await_running()
    with Trickle(cluster, key) as trickle:
        blow = fault(cluster, trickle)
    slowest, refused = defaultdict(float), set()
    for answer in trickle.answers:
        slowest[answer.route] = max(slowest[answer.route], round(answer.seconds, 1))
        refused |= {answer.route} if answer.status == 503 else set()
    begin, end = trickle.longest_pause()
    return {
        "jobs": len(trickle.ids),
        "faults": trickle.faults(),
        "slowest_answer": dict(sorted(slowest.items())),
        "answered_503": sorted(refused),
        "longest_pause": round(end - begin, 1),
        "flows_after": round(end - blow.counts_from, 1),
        "struck_job_after": round(trickle.changes()[blow.job][-1].at - blow.counts_from, 1),
        "noticed_after": blow.noticed and round(blow.noticed - blow.began, 1),
    } | (longest_wait(cluster, trickle) if fault is FAULTS["random_kills"] else {})


def longest_wait(cluster: Cluster, trickle: Trickle):
    """Return the figure, and show what the dispatchers said of the job that waited."""
    seconds, job, stage = trickle.longest_wait_for_an_idle_stage()
    logs = cluster.network.folder.glob("*/ray/session_2*/logs/serve/replica_api_dispatcher_*.log")
    said = [line for log in logs for line in log.read_text().splitlines() if job in line]
    sys.stderr.write("".join(f"{line}\n" for line in (f"{job} waited longest, for {stage}", *trickle.changes()[job], *said)))
    return {"longest_wait_for_an_idle_stage": round(seconds, 1)}


def main():
    found = json.loads(RESULT.read_text()) if RESULT.exists() else {}
    with tempfile.TemporaryDirectory() as folder:
        network = Network(Path(folder))
        start_stores(network)
        cluster = Cluster(network)
        cluster.start(POOLS)
        cluster.await_running()
        key = cluster.create_key()
        for name in sys.argv[1:] or FAULTS:
            rounds = [measure(cluster, key, FAULTS[name]) for _ in range(1 if name == "random_kills" else ROUNDS)]
            found[name] = {"date": time.strftime("%F"), "cores": usable_cores(), "rounds": rounds}
            sys.stdout.write(f"{name}: {json.dumps(rounds)}\n")
            sys.stdout.flush()
            RESULT.write_text(json.dumps(found, indent=1) + "\n")
        network.close()
    sys.exit(any(each["faults"] for result in found.values() for each in result["rounds"]))


if __name__ == "__main__":
    main()
