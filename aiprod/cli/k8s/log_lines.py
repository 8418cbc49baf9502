"""Read the logs of pods for `aiprod k8s logs`, and filter them by deployment or by job."""

import json
import re
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from queue import SimpleQueue
from urllib.parse import quote

from aiprod.cli.exits import warn
from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.causes import COLOUR
from aiprod.kubernetes.cluster.service import HEAD, Pod, Service, find_service, read_pods
from aiprod_components.errors import InvalidRequestError

JOB_ID = re.compile(r"video_\w+")  # a job's id
# The start of a log record of Serve: level, date, time and component.
# A replica's component joins the names of its application and its deployment, as in "miniature_denoiser".
SERVE_RECORD_START = re.compile(r"[A-Z]+ \d{4}-\d\d-\d\d \S+ (?P<component>\S+) ")
# The start of any log record. Other lines, such as a traceback's, continue the previous record. The alternatives match:
# Serve's `INFO 2026-11-30`, a date from Ray's Python or C++ code, a JSON record, and Ray's markers such as `:job_id:`.
RECORD_START = re.compile(r'[A-Z]+ \d{4}-\d\d-\d\d |\[?\d{4}-\d\d-\d\d |\{"|:[a-z_]+:')

RecordFilter = Callable[[str], bool]  # receives a log record's first line, and returns whether to show the record


@dataclass(frozen=True)
class Selection:
    """Names the pods to read, and a filter for their log records. Without a filter, all records are shown."""

    pods: Sequence[Pod]
    record_filter: RecordFilter | None = None


@dataclass(frozen=True)
class Line:
    """Holds one log line. `time` is the kubelet's UTC timestamp with nanoseconds, so the strings sort chronologically."""

    time: str
    source: str  # the label printed before the line, which says where it came from
    text: str

    def __str__(self) -> str:
        return f"[{self.source}] {self.text}"


def select(server: ApiServer, target: str, *, namespace: str, name: str) -> Selection:
    """Select the logs for `target`, which is a job's id, or the name of a deployment, a pool or a pod.

    A pool is a group of Ray's pods. `name` is the name of the RayService, the Kubernetes resource that runs our server.
    If `target` is a deployment or a pool of that service, only the service's own pods are selected. Otherwise all pods of
    the namespace are searched.
    """
    service = find_service(server, namespace=namespace, name=name)
    all_pods = read_pods(server, namespace=namespace)
    if service and JOB_ID.fullmatch(target):
        return Selection([pod for pod in service.pods if pod.has_started], lambda record: target in record)
    # If `target` is a deployment, read the pools on which it runs. Otherwise `target` may itself be a pool.
    deployment_pools = service.pools_of(target) if service else []
    pools = deployment_pools or [target]
    is_own_pool = service is not None and pools[0] in (HEAD, *(each.name for each in service.pools))
    pods = service.pods if service and is_own_pool else all_pods
    # A pod that a scheduling gate holds back has no node yet, and so no log.
    matching = [pod for pod in pods if target == pod.name or pod.pool in pools]
    if chosen := [pod for pod in matching if not pod.is_gated]:
        return Selection(chosen, _deployment_filter(service, target) if service and deployment_pools else None)
    if is_own_pool:
        problem = f"pool {' or '.join(pools)} of RayService {name} has no pod now"
        raise InvalidRequestError(f"{problem}; `aiprod k8s status` shows its pods", field="who")
    known = ", ".join(dict.fromkeys(pod.pool for pod in all_pods)) or "none"
    raise InvalidRequestError(f"namespace {namespace} has no deployment, pool or pod {target}; its pools are {known}", field="who")


def _deployment_filter(service: Service, name: str) -> RecordFilter:
    """Return a test for the records of a deployment, or of the shared processes that have it as a stage."""
    deployments = service.deployments_of(name)
    components = {f"{application}_{deployment}" for application, deployment in deployments}

    def is_wanted(record: str) -> bool:
        if found := SERVE_RECORD_START.match(record):
            return found["component"] in components
        try:
            fields = json.loads(record)
            return (fields["application"], fields["deployment"]) in deployments
        except ValueError, KeyError, TypeError:
            return False

    return is_wanted


class Logs:
    """Reads the selected lines. `container` is Ray's by default."""

    def __init__(self, server: ApiServer, selection: Selection, *, namespace: str, container: str | None) -> None:
        self._server = server
        self._selection = selection
        self._namespace = namespace
        self._container = container
        self._read_until: dict[str, str] = {}
        self._failures: dict[str, str] = {}

    def lines(self, *, tail: int, follow: bool) -> Iterator[Line]:
        """Yield the last lines of each pod in the order of time, and then new ones. Raises KubernetesError if a log could not be read."""
        pods = self._selection.pods
        # Which lines are the last of a selection shows only in the whole log.
        query = {} if self._selection.record_filter else {"tailLines": str(max(tail, 1))}
        last = [line for pod in pods for line in deque(self._read(pod, follow=False, **query), maxlen=tail)]
        yield from sorted(last, key=lambda line: line.time)
        if follow:
            if len(pods) > 1:  # the others may never end
                for failure in self._failures.values():
                    warn(f"warning: {failure}")
            yield from self._follow([pod for pod in pods if pod.name not in self._failures])
        if self._failures:
            raise KubernetesError(". ".join(self._failures.values()))

    def _follow(self, pods: Sequence[Pod]) -> Iterator[Line]:
        lines: SimpleQueue[Line | None] = SimpleQueue()

        def read(pod: Pod) -> None:
            since = self._read_until.get(pod.name, "")
            try:
                for line in self._read(pod, follow=True, **({"sinceTime": since} if since else {})):
                    if line.time > since:  # the API server counts whole seconds
                        lines.put(line)
                if pod.name in self._failures and len(pods) > 1:
                    warn(f"warning: {self._failures[pod.name]}")
            finally:
                lines.put(None)

        for pod in pods:
            threading.Thread(target=read, args=[pod], daemon=True).start()
        for _ in pods:
            yield from iter(lines.get, None)

    def _read(self, pod: Pod, *, follow: bool, **query: str) -> Iterator[Line]:
        path = f"/api/v1/namespaces/{quote(self._namespace)}/pods/{pod.name}/log"
        container = self._container or pod.container
        stamped = self._server.lines(path, follow=follow, container=container, timestamps="true", **query)
        try:
            yield from self._wanted(pod, container, stamped)
        except KubernetesError as error:
            self._failures[pod.name] = f"the log of pod {pod.name} could not be read: {error}"

    def _wanted(self, pod: Pod, container: str, stamped: Iterable[str]) -> Iterator[Line]:
        record_filter = self._selection.record_filter
        is_wanted = record_filter is None
        for each in stamped:
            time, _, coloured = each.partition(" ")
            text = COLOUR.sub("", coloured)
            self._read_until[pod.name] = time
            if record_filter and RECORD_START.match(text):
                is_wanted = record_filter(text)
            if is_wanted:
                yield Line(time, f"pod/{pod.name}/{container}", text)
