"""Detect that a Ray cluster has lost the state that its head stores in Redis, and replace that cluster.

After Redis has lost its data, running replicas go on, but no new replica can start. If the head then restarts, it finds
records of actors without the code of their classes, and never recovers.

A new cluster is not affected, because it uses its own keys in Redis. So this module makes KubeRay perform an upgrade
in which only an annotation changes. The "active" cluster is the one that serves requests now.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from aiprod.kubernetes.cluster.api_server import MERGE_PATCH, ApiServer
from aiprod.kubernetes.cluster.replicas import HeadState, read_head_state
from aiprod.kubernetes.cluster.service import HEAD, Cluster, Service, annotations_of, ray_path
from aiprod.kubernetes.cluster.variables import head_annotations_patch, head_template
from aiprod.kubernetes.supervisor import clusters
from aiprod.kubernetes.supervisor.gpu_transfer import ConditionTimer

CHECK_SECONDS = 120.0  # interval between checks of the head; nothing announces that Redis has lost its data
RECHECK_SECONDS = 20.0  # the shorter interval after a check has found a problem
LOST_SECONDS = 120.0  # Serve must be down this long before the state counts as lost; a recovering head is much faster
RETRY_SECONDS = 120.0  # time for KubeRay to begin a replacement, before another is requested
# The annotation that lists the times of the last replacements. It is on the head's pod template, so changing it makes
# KubeRay start a new cluster.
REPLACED_ANNOTATION = "aiprod-replaced"
MAX_REPLACEMENTS = 3  # max replacements within PERIOD
PERIOD = timedelta(days=1)


class StateWatch:
    """Checks whether the active cluster's head still has Ray's state, and replaces the cluster if the state is lost."""

    def __init__(self, server: ApiServer, *, say: Callable[[str], None]) -> None:
        self._server = server
        self._say = say
        self._state: HeadState | None = None  # the result of the last check; None without a ready head
        self._since_check = ConditionTimer()  # the time since the last check
        self._down_timer = ConditionTimer()  # how long Serve has been down
        self._records_lost_timer = ConditionTimer()  # how long Redis has lacked Ray's records
        self._since_replacement: ConditionTimer | None = None  # the time since the last replacement was requested

    @property
    def is_in_doubt(self) -> bool:
        """Whether the last check found that Redis has lost Ray's records, or that Serve is down."""
        return self._state in (HeadState.RECORDS_LOST, HeadState.DOWN)

    def step(self, service: Service, active: Cluster) -> None:
        """Check the head when that is due, and replace the cluster if its state is lost. Raises KubernetesError."""
        heads = [pod for pod in service.pods_in(active) if pod.pool == HEAD]
        if any(pod.is_ready and not pod.is_terminating for pod in heads):
            self._ask(service, active)
        else:
            self._state = None
        # A head pod that outlives its grace period is on a lost node. KubeRay still counts that pod, and so starts no other head.
        is_stranded = bool(heads) and all(pod.is_overdue for pod in heads)
        # `seconds(condition)` returns for how long the condition has been true without interruption.
        # Serve counts as down only while KubeRay, too, reports no applications for the cluster.
        is_down = self._down_timer.seconds(self._state is HeadState.DOWN and not active.applications) >= LOST_SECONDS
        # Wait until a second check has confirmed that Redis lacks Ray's records.
        are_records_lost = self._records_lost_timer.seconds(self._state is HeadState.RECORDS_LOST) > RECHECK_SECONDS

        # A cluster that was marked as lost has recovered: in both of these states, its applications run.
        if active.is_lost and self._state in (HeadState.INTACT, HeadState.RECORDS_LOST):
            clusters.mark_lost(self._server, service, active, is_lost=False)
            self._say(f"cluster {active.name} has its applications again")
        elif (is_down or is_stranded) and not active.is_lost:
            clusters.mark_lost(self._server, service, active, is_lost=True)
            self._say(f"cluster {active.name} has lost " + ("the node of its head" if is_stranded else "Ray's state"))
        elif active.is_lost and (service.pending is None or service.pending.has_failed):
            self._replace(service, f"cluster {active.name} is replaced")
        elif are_records_lost and service.pending is None:
            self._replace(service, f"cluster {active.name} is replaced while it serves: Redis has lost its data")

    def _ask(self, service: Service, active: Cluster) -> None:
        is_urgent = self.is_in_doubt or not (active.applications or service.pending)
        if self._since_check.seconds(True) >= (RECHECK_SECONDS if is_urgent else CHECK_SECONDS):
            self._since_check.restart()
            self._state = read_head_state(self._server, service, active)

    def _replace(self, service: Service, line: str) -> None:
        if self._since_replacement is not None and self._since_replacement.seconds(True) < RETRY_SECONDS:
            return
        self._since_replacement = ConditionTimer()
        self._since_replacement.restart()
        if start_replacement(self._server, service):
            self._say(line)


def start_replacement(server: ApiServer, service: Service) -> bool:
    """Let KubeRay start another cluster, unless it has done so too often. Return whether it will."""
    path = ray_path(service.namespace, "rayservices", service.name)
    now = datetime.now(UTC)
    noted = annotations_of(head_template(server.find(path) or {})).get(REPLACED_ANNOTATION, "")
    recent = [each for each in noted.split() if each > _stamp(now - PERIOD)]
    if len(recent) >= MAX_REPLACEMENTS:
        return False
    server.patch(
        path,
        head_annotations_patch({REPLACED_ANNOTATION: " ".join([*recent, _stamp(now)])}),
        content_type=MERGE_PATCH,
        fieldManager=REPLACED_ANNOTATION,
    )
    return True


def _stamp(time: datetime) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")
