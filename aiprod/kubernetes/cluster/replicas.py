"""Ask a Ray cluster's head where Serve's replicas run, how many requests are open, and whether Redis has lost Ray's state.

KubeRay's status has none of that. Only the cluster's own pods can reach Ray's ports, so small scripts are executed in the head pod.
The scripts need only Python's standard library, so they work in the image of any release.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.causes import cause_in
from aiprod.kubernetes.cluster.pod_commands import run_in_head
from aiprod.kubernetes.cluster.service import Cluster, Service
from deployments.config.defaults import DISPATCHER, INGRESS

SCRIPT_SECONDS = 60  # the timeout of one script
# The part that both scripts share: an HTTP opener that bypasses proxies, and sends Ray's auth token.
OPENER_SCRIPT = """\
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
opener.addheaders = [("Authorization", "Bearer " + os.environ.get("RAY_AUTH_TOKEN", ""))]"""
# A script that fetches the URLs given as its arguments.
FETCH_SCRIPT = f"""  # a script that prints the body of each URL
import os, sys, urllib.request
{OPENER_SCRIPT}
for url in sys.argv[1:]:
    print(opener.open(url, timeout=20).read().decode())
"""
# URLs of Ray's dashboard: Serve's applications, and the record of one worker, whose id is appended.
APPLICATIONS_URL = "http://127.0.0.1:8265/api/serve/applications/"
WORKER_URL = "http://127.0.0.1:8265/api/v0/workers?filter_keys=worker_id&filter_predicates=%3D&filter_values="
# A script that prints a value of `HeadState`: "down" if Serve does not answer or has no application, "forgotten" if
# Redis has lost Ray's state, and "whole" if all is well.
# Ray writes a record of each worker to Redis, and the dashboard reads the records from there. Serve's controller is
# such a worker, so its record is missing if Redis has lost the state. The dashboard may truncate its list of workers,
# so a missing record counts only if the list is complete.
HEAD_STATE_SCRIPT = f"""
import json, os, urllib.request
{OPENER_SCRIPT}
state = "down"
try:
    serve = json.load(opener.open("{APPLICATIONS_URL}", timeout=20))
    if serve["applications"]:
        state = "whole"
        workers = json.load(opener.open("{WORKER_URL}" + serve["controller_info"]["worker_id"], timeout=20))["data"]["result"]
        if not workers["result"] and workers["num_after_truncation"] == workers["total"]:
            state = "forgotten"
except OSError:
    pass
print(state)
"""
METRICS_PORT = 8080  # where each pod exports Ray's metrics
# Captures, from those metrics, the number of requests that a Serve proxy is handling.
OPEN_REQUESTS_METRIC = re.compile(r"^ray_serve_num_ongoing_(?:http|grpc)_requests\{.*\} (\S+)$", re.MULTILINE)


@dataclass(frozen=True)
class Replica:
    """A Serve replica. `address` is its pod's IP address, or None before it is placed. `state` is Serve's, such as RUNNING."""

    application: str
    deployment: str
    state: str
    address: str | None

    @property
    def place(self) -> tuple[str, str]:
        """The application and deployment that this replica belongs to."""
        return self.application, self.deployment

    @property
    def is_of_api(self) -> bool:
        """Whether this is a replica of the ingress or the dispatcher, rather than of a stage."""
        return self.deployment in (INGRESS, DISPATCHER)


class HeadState(Enum):
    """Says whether a cluster's head still has Ray's state."""

    INTACT = "whole"  # its applications run, and Redis has their records
    RECORDS_LOST = "forgotten"  # its applications run, but Redis has lost their records
    DOWN = "down"  # Serve does not answer, or has no application


def read_head_state(server: ApiServer, service: Service, cluster: Cluster) -> HeadState:
    """Ask the head for its state. Raises KubernetesError if it cannot be asked, which says nothing about its state."""
    try:
        printed = "".join(run_in_head(server, service, cluster.name, ["python", "-Ic", HEAD_STATE_SCRIPT], seconds=SCRIPT_SECONDS))
        return HeadState(printed.strip())
    except (KubernetesError, ValueError) as error:
        cause = str(error).replace(HEAD_STATE_SCRIPT, "…")
        raise KubernetesError(f"the head of cluster {cluster.name} cannot be asked for its state: {cause}") from error


def read_replicas(server: ApiServer, service: Service, cluster: Cluster) -> list[Replica]:
    """Ask the head for Serve's replicas. Raises KubernetesError if it does not respond."""
    try:
        applications = json.loads(_fetch(server, service, cluster, [APPLICATIONS_URL]))["applications"]
    except json.JSONDecodeError as error:
        raise KubernetesError(f"the head of cluster {cluster.name} describes its applications with {error.doc[:200]!r}") from error
    return [
        Replica(application, deployment, replica["state"], replica.get("node_ip"))
        for application, described in applications.items()
        for deployment, details in described["deployments"].items()
        for replica in details["replicas"]
    ]


def count_open_calls(server: ApiServer, service: Service, cluster: Cluster) -> int:
    """Count the calls that the proxies were answering when they last exported their metrics, such as streams and downloads."""
    hosts = [f"[{pod.address}]" if ":" in pod.address else pod.address for pod in service.pods_in(cluster) if pod.is_ready and pod.address]
    metrics = _fetch(server, service, cluster, [f"http://{host}:{METRICS_PORT}/metrics" for host in hosts])
    return round(sum(map(float, OPEN_REQUESTS_METRIC.findall(metrics))))


def _fetch(server: ApiServer, service: Service, cluster: Cluster, urls: Sequence[str]) -> str:
    printed: list[str] = []
    try:
        for output in run_in_head(server, service, cluster.name, ["python", "-Ic", FETCH_SCRIPT, *urls], seconds=SCRIPT_SECONDS):
            printed.append(output)  # noqa: PERF402 - needed after a failure too
    except KubernetesError as error:
        cause = cause_in("".join(printed)) or str(error).replace(FETCH_SCRIPT, "…")
        raise KubernetesError(f"the head of cluster {cluster.name} cannot read {', '.join(urls)}: {cause}") from error
    return "".join(printed)
