"""Make a change of the pods' environment variables start a new Ray cluster, without affecting the running clusters.

A pod reads its ConfigMaps and Secrets only at its start, and KubeRay starts a new cluster only when a pod template changes.
So the pod template of Ray's head is annotated with a digest (hash) of the variables' values.

A running service may have no such annotation, because a release without digests has created it. Adding the annotation
would start a new cluster although no value has changed. To avoid that, the digests of the values that we first see
are recorded on the RayService itself, as its "baseline digests". While the values match their baseline, the
template gets no annotation.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import APPLY_PATCH, JSON_PATCH, MERGE_PATCH, ApiServer, KubernetesError, Object
from aiprod.kubernetes.cluster.manifests import Manifest, references
from aiprod.kubernetes.cluster.service import Cluster, Service, annotations_of, ray_path

CONFIG_MAP = "ConfigMap"
ANNOTATIONS = {CONFIG_MAP: "aiprod-variables", "Secret": "aiprod-secrets"}  # the annotation that holds each kind's digest
BASELINE_SUFFIX = "-first"  # "aiprod-variables-first" is the RayService's annotation with the baseline digest of the ConfigMaps
DIGESTS_MANAGER = "aiprod-variables"  # our field manager's name in server-side apply


def record_baseline_digests(server: ApiServer, *, namespace: str, name: str, kinds: Iterable[str] = ANNOTATIONS) -> None:
    """Record the digests of the current values as the baseline, unless the RayService has one already.

    Call this before changing any values. `name` is the RayService's name, and `kinds` are keys of `ANNOTATIONS`.
    """
    path = ray_path(namespace, "rayservices", name)
    if stored := server.find(path):
        annotations = annotations_of(stored)
        unrecorded_kinds = [kind for kind in kinds if ANNOTATIONS[kind] + BASELINE_SUFFIX not in annotations]
        current = {ANNOTATIONS[kind] + BASELINE_SUFFIX: _digest(server, stored, namespace, kind) for kind in unrecorded_kinds}
        digests = {annotation: digest for annotation, digest in current.items() if digest}
        if digests:
            server.patch(path, {"metadata": {"annotations": digests}}, content_type=MERGE_PATCH, fieldManager=DIGESTS_MANAGER)


def add_digests(server: ApiServer, service: Manifest) -> None:
    """Add the digests to the head's template in a RayService manifest that is about to be applied.

    If the user has no permission to read the values, the template keeps the digest that it has in the cluster.
    """
    stored = server.find(ray_path(service.namespace, "rayservices", service.name))
    head = head_template(service.body)
    if stored is None or not head:
        return
    for kind, annotation in ANNOTATIONS.items():
        if digest := _expected_digest(stored, kind, _digest(server, service.body, service.namespace, kind)):
            head.setdefault("metadata", {}).setdefault("annotations", {})[annotation] = digest


def keep_digests(server: ApiServer, service: Manifest) -> None:
    """Take ownership of the applied digests as a second field manager, so that a later `kubectl apply` does not remove them.

    Also remove the digests that this manifest does not have.
    """
    applied = annotations_of(head_template(service.body))
    digests = {annotation: applied.get(annotation) for annotation in ANNOTATIONS.values()}
    path = ray_path(service.namespace, "rayservices", service.name)
    if present := {annotation: digest for annotation, digest in digests.items() if digest}:
        body = {
            "apiVersion": service.api_version,
            "kind": service.kind,
            "metadata": {"name": service.name},
            **head_annotations_patch(present),
        }
        server.patch(path, body, content_type=APPLY_PATCH, fieldManager=DIGESTS_MANAGER, force="true")
    if (digests.keys() - present.keys()) & annotations_of(head_template(server.find(path) or {})).keys():
        server.patch(path, head_annotations_patch(digests), content_type=MERGE_PATCH, fieldManager=DIGESTS_MANAGER)


class Variables:
    """Compares a running service's ConfigMaps with its head's annotation. `expected_digest` is the digest that the head should have."""

    def __init__(self, server: ApiServer, service: Service) -> None:
        self._server = server
        self._service = service
        self._path = ray_path(service.namespace, "rayservices", service.name)
        stored = server.find(self._path) or {}
        self.expected_digest = _expected_digest(stored, CONFIG_MAP, _digest(server, stored, service.namespace, CONFIG_MAP))
        self.is_changed = self.expected_digest != annotations_of(head_template(stored)).get(ANNOTATIONS[CONFIG_MAP])
        self._names = {reference["name"] for _, reference in references(stored, CONFIG_MAP)}

    def take_up(self) -> None:
        """Let KubeRay start a cluster with the present values."""
        patch = head_annotations_patch({ANNOTATIONS[CONFIG_MAP]: self.expected_digest})
        self._server.patch(self._path, patch, content_type=MERGE_PATCH, fieldManager=DIGESTS_MANAGER)

    def copy_for(self, cluster: Cluster) -> Iterator[str]:
        """Give a cluster copies of the ConfigMaps, if it was made for their present values. They end with it.

        Otherwise a wrong variable would also stop the pods that this cluster starts later, as when it gets its GPUs back.
        """
        namespace = self._service.namespace
        path = ray_path(namespace, "rayclusters", cluster.name)
        stored = self._server.find(path)
        if (
            stored is None
            or annotations_of(stored["spec"]["headGroupSpec"]["template"]).get(ANNOTATIONS[CONFIG_MAP]) != self.expected_digest
        ):
            return
        owner = {"apiVersion": stored["apiVersion"], "kind": stored["kind"], "name": cluster.name, "uid": stored["metadata"]["uid"]}
        for name in sorted(self._names):
            places = [place for place, reference in references(stored, CONFIG_MAP) if reference["name"] == name]
            original = self._server.find(_path(CONFIG_MAP, namespace, name)) if places else None
            if original is None:
                continue
            copy = f"{cluster.name}-{name}"
            metadata = {"name": copy, "ownerReferences": [owner]}
            body = {"apiVersion": "v1", "kind": CONFIG_MAP, "metadata": metadata, "data": original.get("data", {})}
            self._server.patch(_path(CONFIG_MAP, namespace, copy), body, content_type=APPLY_PATCH)
            patch = [{"op": "replace", "path": f"{place}/name", "value": copy} for place in places]
            self._server.patch(path, patch, content_type=JSON_PATCH)
            yield f"cluster {cluster.name} keeps its variables in configmap/{copy}"


def _expected_digest(stored: Object, kind: str, digest: str | None) -> str | None:
    """Return what the head of a stored RayService gets for values with this digest."""
    annotation = ANNOTATIONS[kind]
    first = annotations_of(stored).get(annotation + BASELINE_SUFFIX)
    if first is None or digest is None:
        return annotations_of(head_template(stored)).get(annotation)
    return None if digest == first else digest


def _digest(server: ApiServer, service: Object, namespace: str, kind: str) -> str | None:
    """Digest all values that pods get, or return None if the user may not read them.

    Among those of Secrets is the pepper, so nobody can guess a password by the digest.
    """
    wanted: dict[str, set[str | None]] = {}  # None stands for all keys
    for _, reference in references(service.get("spec"), kind):
        wanted.setdefault(reference["name"], set()).add(reference.get("key"))
    values: dict[str, str] = {}
    for name, keys in wanted.items():
        try:
            data = (server.find(_path(kind, namespace, name)) or {}).get("data") or {}
        except KubernetesError as error:
            if error.status == 403:
                return None
            raise
        values |= {f"{name}/{key}": value for key, value in data.items() if key in keys or None in keys}
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]


def _path(kind: str, namespace: str, name: str) -> str:
    return f"/api/v1/namespaces/{quote(namespace)}/{kind.lower()}s/{quote(name)}"


def head_template(service: Object) -> Object:
    return service.get("spec", {}).get("rayClusterConfig", {}).get("headGroupSpec", {}).get("template", {})


def head_annotations_patch(annotations: Object) -> Object:
    return {"spec": {"rayClusterConfig": {"headGroupSpec": {"template": {"metadata": {"annotations": annotations}}}}}}
