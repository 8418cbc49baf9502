"""Service -> what `aiprod k8s status` prints, as JSON or as tables"""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from aiprod_cli.k8s.service import Cluster, Event, Pod, Service
from aiprod_cli.terminal import Terminal, print_rows

FAILING = ("DEPLOY_FAILED", "UNHEALTHY")


def as_json(service: Service, warnings: Sequence[Event]) -> dict[str, Any]:
    """Describe a service for scripts."""
    clusters = {
        role: {"name": cluster.name, "applications": cluster.applications, "groups": _groups(service, cluster)}
        for role, cluster in service.clusters.items()
    }
    return {
        "ready": service.ready.status == "True",
        "conditions": {kind: each.status for kind, each in service.conditions.items()},
        "messages": {kind: each.message for kind, each in service.conditions.items()},
        # During an upgrade KubeRay reports the applications of the pending cluster only.
        "applications": next((each["applications"] for each in clusters.values() if each["applications"]), {}),
        "groups": next((each["groups"] for each in clusters.values()), []),
        "pods": [_pod(pod) for pod in service.pods],
        "is_upgrading": len(clusters) == 2,
        "is_observed": service.observed_generation >= service.generation,
        "active": clusters.get("active"),
        "pending": clusters.get("pending"),
        "retiring": list(service.retiring),
        "warnings": [{"object": each.subject, "reason": each.reason, "message": each.message} for each in warnings],
    }


def print_tables(service: Service, warnings: Sequence[Event]) -> None:
    """Describe a service for people."""
    out = Terminal()
    _print("condition status message", [(kind, each.status, each.message) for kind, each in service.conditions.items()])
    if service.observed_generation < service.generation:
        out.say("KubeRay has not taken up the last change of the RayService")
    for role, cluster in service.clusters.items():
        out.say_lines(f"\n{role} cluster {cluster.name}")
        states = list(cluster.states())
        if states:
            _print("application status message", [(f"{each.application} {each.deployment}", each.status, each.message) for each in states])
        _print("pool ready wanted least most", [each.values() for each in _groups(service, cluster)])
        for state in states:
            if state.status in FAILING and state.message:
                out.say(str(state))  # a terminal cuts the table's message, and a traceback has its cause at the end
    for name in service.retiring:
        out.say_lines(f"\nretiring cluster {name}")
    out.say("")
    _print("pod pool cluster phase ready restarts node waits-for", [_pod(pod).values() for pod in service.pods])
    for warning in warnings:
        out.say(f"warning: {warning}")


def _groups(service: Service, cluster: Cluster) -> list[dict[str, Any]]:
    ready = [pod.pool for pod in service.pods if pod.is_ready and pod.cluster == cluster.name]
    return [
        {"name": pool.name, "ready": ready.count(pool.name), "desired": pool.desired, "minimum": pool.minimum, "maximum": pool.maximum}
        for pool in cluster.pools
    ]


def _pod(pod: Pod) -> dict[str, Any]:
    return {name: value for name, value in asdict(pod).items() if name != "container"}


def _print(header: str, rows: Iterable[Iterable[Any]]) -> None:
    print_rows(header.split(), [["" if value is None else str(value) for value in row] for row in rows])
