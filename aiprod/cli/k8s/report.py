"""Format the state of a RayService for `aiprod k8s status`, as JSON or as tables."""

from collections.abc import Iterable, Sequence
from typing import Any

from aiprod.cli.terminal import Terminal, print_rows
from aiprod.kubernetes.cluster.service import Cluster, Event, Pod, Service
from aiprod.kubernetes.cluster.verdict import Verdict

HEALTHY = "healthy"
MAX_PROBLEMS = 6  # max number of problems that are printed above the tables; the JSON lists all
POD_FIELDS = ("name", "pool", "cluster", "phase", "is_ready", "restarts", "node", "waits_for")  # the columns for each pod


def health_of(service: Service, verdict: Verdict) -> str:
    """Summarize the service's health in one word: failed, starting, changing, degraded or healthy.

    `verdict` is the result of `judge`: whether the service serves its current spec, is still starting it, or has failed.
    """
    # KubeRay's `active` Ray cluster serves the traffic, and a `pending` one is about to replace it.
    if verdict.outcome == "fails" or (service.active and service.active.is_lost):
        return "failed"
    if service.active is None:
        return "starting"
    # `generation` counts the changes of the service's spec, and `observed_generation` is the last one that KubeRay has seen.
    if service.pending or service.observed_generation < service.generation:
        return "changing"
    if verdict.problems or service.ready.status != "True":
        return "degraded"
    return HEALTHY if verdict.outcome == "serves" else "changing"


def as_json(service: Service, verdict: Verdict, warnings: Sequence[Event]) -> dict[str, Any]:
    """Return the service's state as JSON, for scripts."""
    # A cluster's role is "active" or "pending". Its "groups" are KubeRay's worker groups, which this project calls pools.
    clusters = {
        role: {"name": cluster.name, "applications": cluster.applications, "groups": _groups(service, cluster)}
        for role, cluster in service.clusters.items()
    }
    return {
        "verdict": health_of(service, verdict),
        "reason": verdict.reason,
        "problems": list(verdict.problems),
        "ready": service.ready.status == "True",
        "conditions": {kind: each.status for kind, each in service.conditions.items()},
        "messages": {kind: each.message for kind, each in service.conditions.items()},
        # Take the applications of the first cluster that has any: during an upgrade, KubeRay reports only the pending cluster's.
        "applications": next((each["applications"] for each in clusters.values() if each["applications"]), {}),
        "groups": next((each["groups"] for each in clusters.values()), []),
        "pods": [_pod(pod) for pod in service.pods],
        "is_upgrading": len(clusters) == 2,
        "is_observed": service.observed_generation >= service.generation,
        "active": clusters.get("active"),
        "pending": clusters.get("pending"),
        "retiring": [cluster.name for cluster in service.retiring],
        "warnings": [{"object": each.subject, "reason": each.reason, "message": each.message} for each in warnings],
    }


def print_tables(service: Service, verdict: Verdict) -> None:
    """Describe a service for people."""
    out = Terminal()
    out.say(f"{health_of(service, verdict)}: {verdict.reason}")
    for problem in verdict.problems[:MAX_PROBLEMS]:
        out.say(f"warning: {problem}")
    if more := len(verdict.problems[MAX_PROBLEMS:]):
        out.say(f"warning: {more} more, which --json lists")
    out.say("")
    _print("condition status message", [(kind, each.status, each.message) for kind, each in service.conditions.items()])
    for role, cluster in service.clusters.items():
        out.say_lines(f"\n{role} cluster {cluster.name}")
        if states := list(cluster.states()):
            _print("application status", [(each.name, each.status) for each in states])
        _print("pool ready wanted least most", [each.values() for each in _groups(service, cluster)])
    for cluster in service.retiring:
        out.say_lines(f"\nretiring cluster {cluster.name}")
    out.say("")
    _print("pod pool cluster phase ready restarts node waits-for", [_pod(pod).values() for pod in service.pods])


def _groups(service: Service, cluster: Cluster) -> list[dict[str, Any]]:
    ready = [pod.pool for pod in service.pods_in(cluster) if pod.is_ready]
    return [
        {"name": pool.name, "ready": ready.count(pool.name), "desired": pool.desired, "minimum": pool.minimum, "maximum": pool.maximum}
        for pool in cluster.pools
    ]


def _pod(pod: Pod) -> dict[str, Any]:
    return {name: getattr(pod, name) for name in POD_FIELDS}


def _print(header: str, rows: Iterable[Iterable[Any]]) -> None:
    print_rows(header.split(), [["" if value is None else str(value) for value in row] for row in rows])
