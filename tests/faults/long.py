"""Run 200 jobs under injected faults on SQLite and on PostgreSQL, and write docs/reliability.json (`make faults`).

Every stage, the dispatcher and the ingress are killed and stopped beyond the lease, and Serve's controller is killed, while jobs run. A few
are long drafts, which resume from checkpoints, and a few are urgent and come later. Some are made again alone, to compare their frames. On
SQLite each request takes its sampler steps alone, on PostgreSQL up to eight share them. Before that, one sampler step hangs, and urgent
jobs overtake long drafts. Afterwards one request loses the device, and another kills its replica each time.

python -m tests.faults.long [sqlite] [postgresql]
"""

import json
import platform
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from itertools import islice
from typing import Any

from tests.support.surroundings import settle

settle()  # as for the tests, and before Ray is imported

# ruff: noqa: E402
import ray
from prometheus_client.parser import text_string_to_metric_families

from deployments.telemetry.metric_table import BATCH_SIZE
from testbed.servers.postgres import find_programs, running_postgres
from tests.support.deployments.api.receiver import Receiver, receiving
from tests.support.deployments.faults.chaos import CONTROLLER, Blow, Outcome, await_all, beaten, last_attempt, request, strike, submit
from tests.support.deployments.faults.counting import SLOW, steps_of, wait_for
from tests.support.deployments.faults.drafts import (
    LONG,
    Drafts,
    compare_with_lone,
    kept_steps,
    kill_in_draft,
    overtake_drafts,
    shows_mix_up,
    watch_drafts,
)
from tests.support.deployments.faults.hanging import hang_a_step
from tests.support.deployments.faults.harmful import MODULE, NEIGHBOURS, harm_among_neighbours
from tests.support.deployments.faults.harmful_steps import KILLING_STEPS, LOSING_STEPS
from tests.support.graph import ROOT, Graph, deployment_of, graph_config, running_graph

JOBS = 200
STOPPED_SECONDS = 45.0
EVERY_SECONDS = 8.0
EVERY_JOBS = 8  # a blow comes sooner once so many more are completed: a fast machine would end all jobs before most blows
TARGETS = ("text_encoder", "denoiser", "upsampler", "refiner", "vae_decoder", "dispatcher", "ingress")
BLOWS = (*(Blow(t) for t in TARGETS), *(Blow(t, STOPPED_SECONDS) for t in TARGETS), Blow(CONTROLLER))
IN_DRAFTS = Blow("denoiser")  # after those, once a long draft has kept a state
DRAFTS = [request(number, **LONG) for number in range(2)]
URGENT = [request(number, priority=100) for number in range(2, 14)]
OTHERS = [request(number) for number in range(14, JOBS)]
URGENT_SECONDS = 4.0  # between two urgent jobs
WEBHOOK_SECONDS = 90.0  # for the last ones: one whose dispatcher died is due again after its lease of a minute
COMPARED = 4  # jobs that needed another attempt and whose frames would show a mix-up, besides the long drafts
TOLERANCE = 1  # of 255 levels: the last bits of a sum depend on how many requests share a step, and may round to another level
BATCHES = {"sqlite": 1, "postgresql": 8}  # requests that may share a sampler step
HARMFUL_ATTEMPTS = 5  # the default; the blows need more
RESULTS = ROOT / "docs/reliability.json"


def config_for(database: str | None, *, batch: int) -> dict[str, Any]:
    """Health checks that notice a stopped process in seconds, and two of those who hold jobs and connections."""
    config = graph_config()
    for application in config["applications"]:
        for deployment in application["deployments"]:
            deployment |= {"health_check_period_s": 2, "health_check_timeout_s": 6}
    for name in ("dispatcher", "ingress"):
        deployment_of(config, name)["num_replicas"] = 2
    for name in ("denoiser", "refiner"):
        deployment = deployment_of(config, name)
        deployment["user_config"]["batch"] = batch
        deployment["max_ongoing_requests"] = 32  # all that two dispatchers work on: an urgent one would wait in front of a full replica
    deployment_of(config, "dispatcher")["user_config"] |= {"lease_seconds": 6, "max_attempts": 20}
    args = config["applications"][1]["args"]
    args["outgoing"] = {"enabled": True, "allow_networks": ["127.0.0.0/8"]}
    if database is not None:
        args["database"] = database
    return config


@dataclass(frozen=True)
class Measured:
    """What became of the jobs, what the long drafts lost, and how far pixels of some videos are from those of the same request alone."""

    outcome: Outcome
    drafts: Drafts
    differences: list[int]
    shared_steps: dict[str, int]


def beat(graph: Graph) -> Measured:
    started = time.monotonic()
    with receiving() as receiver, ThreadPoolExecutor(1) as beside:
        with beaten(BLOWS, every_seconds=EVERY_SECONDS, due=lambda: receiver.came.qsize() // EVERY_JOBS) as hits:
            ids = submit(graph, [*DRAFTS, *OTHERS], webhook=receiver.url)
            drafts = beside.submit(watch_drafts, graph, dict(zip(ids, DRAFTS, strict=False)), patience=1800)
            for body in URGENT:
                ids += submit(graph, [body], webhook=receiver.url)
                time.sleep(URGENT_SECONDS)
        while not kept_steps(graph) and not drafts.done():
            time.sleep(0.25)
        time.sleep(2)  # for some steps beyond that state
        if not drafts.done() and strike(IN_DRAFTS):
            hits.append(str(IN_DRAFTS))
        videos = await_all(graph, ids, patience=1800)
        ended = time.monotonic()
        asked = dict(zip(ids, [*DRAFTS, *OTHERS, *URGENT], strict=True))
        again = [video_id for video_id in ids[len(DRAFTS) :] if last_attempt(videos[video_id]) > 1]
        telling = (video_id for video_id in again if shows_mix_up(asked[video_id], request(JOBS), tolerance=TOLERANCE))
        chosen = {video_id: asked[video_id] for video_id in (*ids[: len(DRAFTS)], *islice(telling, COMPARED))}
        shared, differences = shared_steps(graph), compare_with_lone(graph, chosen)
        time.sleep(max(ended + WEBHOOK_SECONDS - time.monotonic(), 0))  # also for any webhook that should not come
        outcome = Outcome(videos, announced_by(receiver), hits, ended - started)
        return Measured(outcome, drafts.result(), differences, shared)


def shared_steps(graph: Graph) -> dict[str, int]:
    """Return the sampler steps that the living dispatchers have counted, in all and together with other requests."""
    with graph.client() as client:
        families = text_string_to_metric_families(client.get("/metrics").text)
    samples = [sample for family in families if family.name == BATCH_SIZE.name for sample in family.samples]
    counted = sum(sample.value for sample in samples if sample.name.endswith("_count"))
    alone = sum(sample.value for sample in samples if sample.labels.get("le") == "1.0")
    return {"counted": int(counted), "shared": int(counted - alone)}


def announced_by(receiver: Receiver) -> Counter[str]:
    """Events of completion for each job; a delivery that came twice is one event."""
    events: dict[str, str] = {}
    while not receiver.came.empty():
        headers, payload = receiver.next(timeout=1)
        event = json.loads(payload)
        if event["type"] == "video.completed":
            events[headers["webhook-id"]] = event["data"]["id"]
    return Counter(events.values())


def cancel_times(graph: Graph, *, count: int = 10) -> tuple[list[float], list[int]]:
    """Seconds until a cancellation was answered, and the steps that ended after those that the job had told of."""
    seconds, steps = [], []
    with graph.client() as client:
        for _ in range(count):
            before = steps_of("denoiser")
            video_id = client.post("/v1/videos", json=SLOW).json()["id"]
            told = wait_for(client, video_id, stage="denoiser")["current"]["done"]
            started = time.perf_counter()
            client.post(f"/v1/videos/{video_id}/cancel").raise_for_status()
            seconds.append(time.perf_counter() - started)
            steps.append(steps_of("denoiser") - before - told)
    return seconds, steps


def allow_attempts(graph: Graph, count: int) -> None:
    deployment_of(dict(graph.config), "dispatcher")["user_config"]["max_attempts"] = count
    graph.deploy(graph.config, wait=True)


def run(database: str | None, *, batch: int) -> dict[str, Any]:
    with running_graph(config_for(database, batch=batch), modules=[MODULE]) as graph:
        killed = kill_in_draft(graph, number=JOBS + 1)
        hung = hang_a_step(graph, number=JOBS + 2)
        overtaken = overtake_drafts(graph, drafts=len(DRAFTS), urgent=len(URGENT), first_number=JOBS + 300)
        seconds, steps = cancel_times(graph)
        measured = beat(graph)
        losing = harm_among_neighbours(graph, LOSING_STEPS, first_number=JOBS + 100)
        allow_attempts(graph, HARMFUL_ATTEMPTS)
        killing = harm_among_neighbours(graph, KILLING_STEPS, first_number=JOBS + 200)
    outcome, drafts = measured.outcome, measured.drafts
    again = Counter(line["step"] for video in outcome.videos.values() for line in _first_of_each(video))
    urgent = [video for video in outcome.videos.values() if video["priority"]]
    waits = [video["completed_at"] - video["created_at"] for video in urgent if video["completed_at"]]
    return {
        "jobs": JOBS,
        "requests_in_a_step": batch,
        "blows": outcome.blows,
        "seconds": round(outcome.seconds, 1),
        "statuses": dict(outcome.statuses),
        "completed_events_per_job": dict(Counter(outcome.announced.values())),
        "jobs_by_last_attempt": {str(attempt): count for attempt, count in sorted(outcome.attempts.items())},
        "steps_run_again": dict(again),
        "long_drafts": {
            "jobs": len(DRAFTS),
            "sampler_steps": LONG["num_inference_steps"],
            "sampler_steps_between_states": drafts.between_states,
            "losses": [asdict(loss) for loss in drafts.losses],
        },
        "killed_draft": killed,
        "hung_step": hung,
        "lost_device": losing,
        "killing_request": killing,
        "urgent": {
            "jobs": len(urgent),
            "before_the_first_long_draft": overtaken,
            "seconds": {"median": statistics.median(waits), "most": max(waits)},
        },
        "sampler_steps": measured.shared_steps,
        "levels_from_the_request_alone": measured.differences,
        "cancel_seconds": {"median": round(statistics.median(seconds), 3), "most": round(max(seconds), 3)},
        "steps_after_the_told_ones": sorted(steps),
    }


def _first_of_each(video: dict[str, Any]) -> list[dict[str, Any]]:
    """The lines of steps that had run to their end before."""
    seen: set[str] = set()
    again = []
    for line in video["stages"]:
        if line["step"] in seen and not line["cache_hit"]:
            again.append(line)
        seen.add(line["step"])
    return again


def find_faults(result: dict[str, Any]) -> list[str]:
    """Say what of the promises did not hold."""
    drafts, levels = result["long_drafts"], result["levels_from_the_request_alone"]
    killed = result["killed_draft"]
    hung = result["hung_step"]
    losing = result["lost_device"]
    killing = result["killing_request"]
    urgent = result["urgent"]
    held = {
        f"urgent jobs waited for a long draft: {urgent}": urgent["before_the_first_long_draft"] == urgent["jobs"],
        f"a lost device cost too much: {losing}": losing["harmful"] == "completed" and _spares_neighbours(losing),
        f"a killing request did not fail alone: {killing}": killing["harmful"] == "worker_lost" and _spares_neighbours(killing),
        f"a hung step kept its job or its replica: {hung}": hung["status"] == "completed" and hung["is_replaced"],
        f"a draft did not go on from its state: {killed}": killed["taken_again"] <= killed["killed_after"] - killed["kept_after"],
        f"a draft that went on has other frames: {killed}": killed["levels_from_the_request_alone"] == 0,
        f"of {JOBS} jobs these ended: {result['statuses']}": result["statuses"] == {"completed": JOBS},
        f"webhooks by jobs: {result['completed_events_per_job']}": result["completed_events_per_job"] == {1: JOBS},
        f"a draft fell back behind its state: {drafts}": all(loss["next_report"] >= loss["kept_after"] for loss in drafts["losses"]),
        f"too few videos were compared with the request alone: {levels}": len(levels) == len(DRAFTS) + COMPARED,
        f"frames are not those of the request alone: {levels}": max(levels) <= (0 if result["requests_in_a_step"] == 1 else TOLERANCE),
    }
    return [fault for fault, holds in held.items() if not holds]


def _spares_neighbours(ended: dict[str, Any]) -> bool:
    return ended["neighbours"] == {"completed": NEIGHBOURS} and ended["most_attempts_lost"] <= 1


@contextmanager
def running_database(name: str) -> Iterator[str | None]:
    """Give the URL of an empty database; None: the server makes its own, in SQLite."""
    if name == "sqlite":
        yield None
        return
    if (programs := find_programs()) is None:
        raise SystemExit("PostgreSQL is not installed: initdb is neither in PATH nor in /usr/lib/postgresql/*/bin")
    with running_postgres(programs) as server:
        yield server.url()


def main() -> None:
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.strip()
    facts: dict[str, Any] = {"commit": commit, "cpu": platform.processor() or platform.machine(), "ray": ray.__version__}
    is_held = True
    for name in sys.argv[1:] or BATCHES:
        with running_database(name) as database:
            result = run(database, batch=BATCHES[name])
        results = json.loads(RESULTS.read_text(encoding="utf-8")) | {name: facts | result}
        RESULTS.write_text(json.dumps(results, indent=2) + "\n", encoding="utf-8")
        faults = find_faults(result)
        is_held = is_held and not faults
        sys.stderr.write(f"{name}: {'; '.join(faults) or 'every job ended completed, once'}\n")
    if not is_held:
        raise SystemExit(1)


if __name__ == "__main__":
    main()
