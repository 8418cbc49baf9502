"""what Serve's controller and Ray's head know -> the states of the applications, and which stages can take calls"""

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import ray

from deployments import ray_internals
from deployments.head.unplaced import unplaced

# States of a replica that takes calls. A new controller finds the old replicas RECOVERING.
SERVING = ("RUNNING", "UPDATING", "RECOVERING", "PENDING_MIGRATION")


@dataclass(frozen=True)
class Survey:
    """The cluster at one time. Deployments are named APPLICATION.DEPLOYMENT.

    applications  Serve's status of each
    weakened      applications that have lost replicas, while all of their deployments still serve
    replicas      the number that take calls, of each deployment that has any
    unplaced      why replicas of a deployment have no node
    serving       deployments that have a replica, or are scaled to zero and start one for a call
    loading       others, whose first replica is on its way
    """

    applications: Mapping[str, str] = field(default_factory=dict[str, str])
    replicas: Mapping[str, int] = field(default_factory=dict[str, int])
    unplaced: Mapping[str, str] = field(default_factory=dict[str, str])
    serving: frozenset[str] = frozenset()
    loading: frozenset[str] = frozenset()
    weakened: frozenset[str] = frozenset()


def take_survey() -> Survey:
    """Ask the controller and the head. Waits for them without a limit: call it through a LastAnswer."""
    client = ray_internals.serve_client.load()(raise_if_no_controller_running=False)
    return Survey() if client is None else survey_of(client.get_serve_details()["applications"], ray.nodes(), now=time.time())


def survey_of(applications: Mapping[str, Any], nodes: Sequence[Mapping[str, Any]], *, now: float) -> Survey:
    """Read applications as Serve describes them, and nodes as Ray does."""
    deployments = {f"{name}.{each}": details for name, app in applications.items() for each, details in app["deployments"].items()}
    reasons = dict(unplaced(applications, nodes, now=now))
    failing = {name for name, details in deployments.items() if details["status_trigger"] == "REPLICA_STARTUP_FAILED"}
    at_zero = {name for name, details in deployments.items() if not details["target_num_replicas"]}
    replicas = Counter(name for name, details in deployments.items() for replica in details["replicas"] if replica["state"] in SERVING)
    serving = at_zero | replicas.keys()
    unhealthy = {name: app["deployments"] for name, app in applications.items() if app["status"] == "UNHEALTHY"}
    return Survey(
        weakened=frozenset(name for name, own in unhealthy.items() if all(f"{name}.{each}" in serving for each in own)),
        applications={name: getattr(app["status"], "value", app["status"]) for name, app in applications.items()},
        replicas=replicas,
        unplaced=reasons,
        serving=frozenset(serving),
        loading=frozenset(deployments.keys() - serving - failing - reasons.keys()),
    )
