"""Query Serve's controller and Ray's head for the status of the applications, and for which stages can take calls."""

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import ray

from aiprod_components.plugins import stages_added_by
from aiprod_components.stage_table import STAGES
from deployments import ray_internals
from deployments.config.defaults import SHARED, SHARED_BUILDER
from deployments.head.unplaced import find_unplaced
from deployments.scheduling.policy import family_of

# Serve's states of a replica that takes calls. After a restart, the controller lists the running replicas as RECOVERING.
SERVING_STATES = ("RUNNING", "UPDATING", "RECOVERING", "PENDING_MIGRATION")


@dataclass(frozen=True)
class Survey:
    """Holds a snapshot of the cluster. Deployments are named APPLICATION.DEPLOYMENT.

    A family's application has the family's name, so a stage's deployment is FAMILY.STAGE, such as `miniature.denoiser`.
    The methods call this name a `stage_id`. A stage in a shared process has no deployment of its own, but is listed
    under its `stage_id` too. Likewise, its family is listed among the applications.

    applications  Serve's status of each application, such as RUNNING
    degraded      the applications that have lost replicas, but whose deployments all still serve
    replicas      the number of replicas that take calls, for each deployment that has any
    unplaced      for each deployment with replicas that Ray cannot schedule on a node: the reason
    serving       the deployments that have a replica, or are scaled to zero and start one for a call
    loading       the deployments that do not serve yet, but whose first replica is starting
    shared_apps   for each stage that runs in a shared process: the Serve application of that process
    """

    applications: Mapping[str, str] = field(default_factory=dict[str, str])
    replicas: Mapping[str, int] = field(default_factory=dict[str, int])
    unplaced: Mapping[str, str] = field(default_factory=dict[str, str])
    serving: frozenset[str] = frozenset()
    loading: frozenset[str] = frozenset()
    degraded: frozenset[str] = frozenset()
    shared_apps: Mapping[str, str] = field(default_factory=dict[str, str])
    max_ongoing_requests: Mapping[str, int] = field(default_factory=dict[str, int])  # Serve's option, by deployment

    def deployment_of(self, stage_id: str) -> str:
        """Return the deployment that serves a FAMILY.STAGE."""
        return f"{self.shared_apps[stage_id]}.{SHARED}" if stage_id in self.shared_apps else stage_id

    def shared_apps_of(self, family: str, stages: Iterable[str]) -> dict[str, str]:
        """Return the application of each of these stages that is in a shared process."""
        shared_apps = {stage: self.shared_apps.get(f"{family}.{stage}") for stage in stages}
        return {stage: host for stage, host in shared_apps.items() if host}

    def why_unplaced(self, stage_id: str) -> str | None:
        """Return why a stage's replicas have no node, or None."""
        return self.unplaced.get(self.deployment_of(stage_id))


def take_survey() -> Survey:
    """Ask the controller and the head. Waits for them without a limit: call it through a CachedHeadQuery."""
    client = ray_internals.serve_client.load()(raise_if_no_controller_running=False)
    return Survey() if client is None else build_survey(client.get_serve_details()["applications"], ray.nodes(), now=time.time())


def build_survey(applications: Mapping[str, Any], nodes: Sequence[Mapping[str, Any]], *, now: float) -> Survey:
    """Read applications as Serve describes them, and nodes as Ray does."""
    deployments = {f"{name}.{each}": details for name, app in applications.items() for each, details in app["deployments"].items()}
    reasons = dict(find_unplaced(applications, nodes, now=now))
    shared_apps = _shared_apps(applications)
    shared = {stage_id: f"{host}.{SHARED}" for stage_id, host in shared_apps.items()}  # the deployment of each stage in a shared process
    shared = {stage_id: name for stage_id, name in shared.items() if name in deployments}
    deployments |= {stage_id: deployments[name] for stage_id, name in shared.items()}
    nodeless = {stage_id for stage_id in deployments if shared.get(stage_id, stage_id) in reasons}
    failing = {name for name, details in deployments.items() if details["status_trigger"] == "REPLICA_STARTUP_FAILED"}
    at_zero = {name for name, details in deployments.items() if not details["target_num_replicas"]}
    replicas = Counter(
        name for name, details in deployments.items() for replica in details["replicas"] if replica["state"] in SERVING_STATES
    )
    serving = at_zero | replicas.keys()
    unhealthy = {name: app["deployments"] for name, app in applications.items() if app["status"] == "UNHEALTHY"}
    degraded = {name for name, own in unhealthy.items() if all(f"{name}.{each}" in serving for each in own)}
    states = {name: getattr(app["status"], "value", app["status"]) for name, app in applications.items()}
    # A family gets the worst status among the applications that run its stages. `parts` pairs each name with such
    # an application, and is sorted so that the worst comes last and wins in the dict.
    parts = [(name, name) for name, state in states.items() if state != "DELETING"]
    parts += [(family_of(stage_id), host) for stage_id, host in shared_apps.items()]
    parts.sort(key=lambda part: (states[part[1]] != "RUNNING", part[1] not in degraded))
    worst = {name: name for name in states} | dict(parts)
    return Survey(
        degraded=frozenset(name for name, host in worst.items() if host in degraded),
        applications={name: states[host] for name, host in worst.items()},
        replicas=replicas,
        unplaced=reasons,
        serving=frozenset(serving),
        loading=frozenset(deployments.keys() - serving - failing - nodeless),
        shared_apps=shared_apps,
        max_ongoing_requests={name: details["deployment_config"].get("max_ongoing_requests", 1) for name, details in deployments.items()},
    )


def _shared_apps(applications: Mapping[str, Any]) -> dict[str, str]:
    """Read from the deployed configs which application has which FAMILY.STAGE in a shared process."""
    configs = {name: app.get("deployed_app_config") or {} for name, app in applications.items() if app["status"] != "DELETING"}
    shared = {name: config.get("args") or {} for name, config in configs.items() if config.get("import_path") == SHARED_BUILDER}
    return {
        f"{family.get('name')}.{stage}": name
        for name, args in shared.items()
        for family in _listed(args.get("families"), dict)
        for stage in _listed(args.get("stages"), str) or (*STAGES, *(stages_added_by(family.get("plugins")) or ()))
    }


def _listed(value: Any, kind: type) -> list[Any]:
    """Return the items of a kind. Serve keeps args that their builder has refused, and these must not hide the other applications."""
    return [each for each in value if isinstance(each, kind)] if isinstance(value, list) else []
