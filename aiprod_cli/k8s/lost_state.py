"""an active cluster whose head runs without applications -> an upgrade to the same spec

After Redis has lost its data, the next head finds Ray's records without their classes, and never recovers. A new cluster
has keys of its own there. It replaces the old one as any upgrade does, so a wrong suspicion costs no call.
"""

from datetime import UTC, datetime, timedelta

from aiprod_cli.k8s.api_server import MERGE_PATCH, ApiServer
from aiprod_cli.k8s.service import HEAD, Service, annotations_of, ray_path
from aiprod_cli.k8s.variables import head_of, in_head

LOST_SECONDS = 120.0  # a head that recovers has its applications well within this time
REPLACED = "aiprod-replaced"  # an annotation of the head's template, with the times of the last replacements
MOST_REPLACEMENTS = 3
PERIOD = timedelta(days=1)


def seems_lost(service: Service) -> bool:
    """Return whether the active cluster has a ready head, and no application. During an upgrade KubeRay reports none of its."""
    active = service.active
    if active is None or active.applications or service.pending:
        return False
    return any(pod.pool == HEAD and pod.is_ready and not pod.is_ending for pod in service.pods_in(active))


def start_replacement(server: ApiServer, service: Service) -> bool:
    """Let KubeRay start another cluster, unless it has done so too often. Return whether it will."""
    path = ray_path(service.namespace, "rayservices", service.name)
    now = datetime.now(UTC)
    noted = annotations_of(head_of(server.find(path) or {})).get(REPLACED, "")
    recent = [each for each in noted.split() if each > _stamp(now - PERIOD)]
    if len(recent) >= MOST_REPLACEMENTS:
        return False
    server.patch(path, in_head({REPLACED: " ".join([*recent, _stamp(now)])}), content_type=MERGE_PATCH, fieldManager=REPLACED)
    return True


def _stamp(time: datetime) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")
