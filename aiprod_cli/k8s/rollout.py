"""Follow a RayService until it serves what was applied, or cannot"""

from collections.abc import Sequence
from dataclasses import dataclass
from time import monotonic, sleep
from typing import Literal

from aiprod_cli.exits import err
from aiprod_cli.k8s.api_server import ApiServer, KubernetesError, UnavailableError
from aiprod_cli.k8s.service import Cluster, Event, Service, find_service, read_service, read_warnings

POLL_SECONDS = 2.0  # as often as KubeRay looks
# KubeRay reads the applications' states and then sends the new Serve config, so its first status of a new generation is about the old
# config. Nothing in the status tells the two apart: an outcome counts when so many polls in a row have seen it.
AGREEING_POLLS = 6
REFUSED = "UpdateDeployments fail: 400"  # in KubeRay's Event; with other statuses the head is still starting


@dataclass(frozen=True)
class Verdict:
    outcome: Literal["serves", "waits", "fails"]
    reason: str


class Rollout:
    """The change of one RayService. Make it before applying: what was said until then is not about this change."""

    def __init__(self, server: ApiServer, *, namespace: str, name: str) -> None:
        self._server, self._namespace, self._name = server, namespace, name
        self._before = find_service(server, namespace=namespace, name=name)
        self._old_warnings = set(read_warnings(server, self._before) if self._before else ())
        self._said: set[str] = set()

    def wait(self, applied: Service, *, seconds: float) -> Service:
        """Print what happens, and return the service when it serves. Raises KubernetesError if it will not, or has not in time."""
        deadline, last, agreeing = monotonic() + seconds, None, 0
        while True:
            service, verdict = self._poll(applied)
            # Only an outcome that is being confirmed may outlast the deadline, by AGREEING_POLLS at most.
            if monotonic() >= deadline and (verdict.outcome == "waits" or last not in (None, verdict.outcome)):
                way_out = "KubeRay goes on: see `aiprod k8s status`, or apply again with a longer --timeout"
                raise KubernetesError(f"gave up waiting for RayService {self._name} after {seconds:g} s: {verdict.reason}; {way_out}")
            agreeing, last = (agreeing + 1 if verdict.outcome == last else 1), verdict.outcome
            if verdict.outcome == "waits":
                self._say(f"waiting: {verdict.reason}")
            elif agreeing >= AGREEING_POLLS:
                if verdict.outcome == "fails":
                    raise KubernetesError(f"RayService {self._name} will not serve this: {verdict.reason}")
                return service
            sleep(POLL_SECONDS)

    def _poll(self, applied: Service) -> tuple[Service, Verdict]:
        try:
            service = read_service(self._server, namespace=self._namespace, name=self._name)
            warnings = read_warnings(self._server, service)
        except UnavailableError as error:
            return applied, Verdict("waits", str(error))
        if service.generation != applied.generation:
            raise KubernetesError(f"somebody else has changed RayService {self._name} since it was applied; see `aiprod k8s status`")
        is_changed = self._before is None or self._before.generation != applied.generation
        if is_changed:
            warnings = [warning for warning in warnings if warning not in self._old_warnings]
        for warning in warnings:
            self._say(f"warning: {warning}")
        return service, judge(service, warnings, stale=self._before if is_changed else None)

    def _say(self, line: str) -> None:
        if line not in self._said:
            self._said.add(line)
            err.say(line)


def judge(service: Service, warnings: Sequence[Event], *, stale: Service | None) -> Verdict:
    """Say whether a service serves its present spec. `stale` is the service before that spec, whose status it may still have."""
    ready, cluster = service.ready, service.pending or service.active
    if service.is_suspended:
        return Verdict("fails", "it is suspended; remove spec.suspend")
    if ready.reason == "InitializingTimeout":
        return Verdict("fails", f"{ready.message}; KubeRay has given up: delete the RayService, and apply again")
    states = list(cluster.states()) if cluster else []
    is_observed = service.observed_generation >= service.generation
    # While Serve refuses a config KubeRay writes no status at all; a new cluster then never has applications.
    refusals = [each.message for each in warnings if REFUSED in each.message and cluster and cluster.name in each.message]
    if refusals and not (is_observed and states):
        return Verdict("fails", f"Serve refuses the config: {refusals[-1].partition(REFUSED)[2]}; correct serve_config.yaml")
    if not is_observed:
        # KubeRay does not count a spec that it finds invalid as observed.
        if ready.reason == "ValidationFailed" and (stale is None or (stale.ready, stale.updated_at) != (ready, service.updated_at)):
            return Verdict("fails", f"KubeRay refuses it: {ready.message}; correct the manifests")
        return Verdict("waits", "KubeRay has not taken up the change (if this lasts, its operator's log says why)")
    if cluster is None:
        return Verdict("waits", "KubeRay has not started a cluster")
    if failed := [str(state) for state in states if state.status == "DEPLOY_FAILED"]:
        return Verdict("fails", f"in cluster {cluster.name}, {'; '.join(failed)}; `aiprod k8s logs STAGE` has more")
    if not service.pending and ready.status == "True" and {each.status for each in states if not each.deployment} == {"RUNNING"}:
        return Verdict("serves", f"cluster {cluster.name} serves")
    return Verdict("waits", f"in cluster {cluster.name}, {'; '.join(_obstacles(service, cluster))}")


def _obstacles(service: Service, cluster: Cluster) -> list[str]:
    pods = [f"pod {pod.name} waits: {pod.waits_for}" for pod in service.pods if pod.cluster == cluster.name and pod.waits_for]
    if not cluster.applications:
        return [*pods, "Serve has no application yet"]
    states = [str(state) for state in cluster.states() if state.status not in ("RUNNING", "HEALTHY")]
    return [*pods, *states] or ["the applications run, and the Service has no pod of it yet"]
