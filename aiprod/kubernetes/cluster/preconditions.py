"""Check that a Kubernetes cluster meets the preconditions of AIPROD's manifests.

Preconditions are things that only an administrator can provide, such as storage classes.
A check is skipped if the user may not list the objects that it reads.
"""

from collections.abc import Iterator, Sequence
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import ApiServer, Object
from aiprod.kubernetes.cluster.manifests import Manifest
from aiprod.kubernetes.overlay.pods import CACHE_CLAIM, GPU

STORAGE_API = "/apis/storage.k8s.io/v1"  # the API path of storage objects
# The annotations that mark a cluster's default storage class.
DEFAULT_CLASS_ANNOTATIONS = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")
OPERATOR_SELECTOR = "app.kubernetes.io/component=kuberay-operator"  # the label selector for the pod of KubeRay's operator
OPERATORS_POLICY = "networkpolicy.networking.k8s.io/operator-to-head"  # our NetworkPolicy that lets the operator reach Ray's head


def unmet_preconditions(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    """Yield a message, with its remedy, for each thing that would keep pods from starting."""
    yield from _claims_without_class(server, _new_claims(server, manifests))
    yield from _missing_runtime_classes(server, manifests)
    yield from _operator_blocked_by_policy(server, manifests)


def ownership_warnings(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    """Warn of new shared volumes that Kubernetes will not chown to the pods' user.

    Kubernetes changes the ownership of a ReadWriteMany volume only if its CSI driver has `fsGroupPolicy: File`.
    This is only a warning, because some drivers make such a volume writable by other means.
    """
    for claim in _new_claims(server, manifests):  # the PersistentVolumeClaims that have no volume yet
        spec = claim.body.get("spec", {})
        if "ReadWriteMany" not in spec.get("accessModes", ()):
            continue
        classes = server.visible_items(f"{STORAGE_API}/storageclasses") or []
        storage_class = _class_of(spec, classes) or {}
        provisioner = storage_class.get("provisioner")
        for driver in server.visible_items(f"{STORAGE_API}/csidrivers") or ():
            if driver["metadata"]["name"] == provisioner and (policy := driver["spec"].get("fsGroupPolicy")) != "File":
                problem = f"the volume of claim {claim.name} may belong to root, since its driver {provisioner} has fsGroupPolicy {policy}"
                yield f"{problem}; if pods cannot write there, see docs/clusters/kubernetes.md#a-volume-that-belongs-to-root"


def quota_warnings(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    """Warn of a GPU quota that is used up.

    An upgrade creates the pods of a new Ray cluster, which then wait for the old Ray cluster's GPUs.
    A quota counts waiting pods too, so a full quota prevents their creation.
    """
    for namespace in {each.namespace for each in manifests if each.kind == "RayService"}:
        for quota in server.visible_items(f"/api/v1/namespaces/{quote(namespace)}/resourcequotas") or ():
            status = quota.get("status", {})
            maximum = status.get("hard", {}).get(f"requests.{GPU}")
            used = status.get("used", {}).get(f"requests.{GPU}")
            if maximum is not None and maximum == used:
                problem = f"all {maximum} GPUs of ResourceQuota {quota['metadata']['name']} are in use, so a new cluster cannot start"
                yield f"{problem}; have it doubled while a change lasts, since it also counts pods that wait"


def _new_claims(server: ApiServer, manifests: Sequence[Manifest]) -> list[Manifest]:
    """Return the claims that are not bound yet, and name no volume."""
    claims = [each for each in manifests if each.kind == "PersistentVolumeClaim" and not each.body.get("spec", {}).get("volumeName")]
    bound: set[tuple[str, str]] = set()
    for namespace in {claim.namespace for claim in claims}:
        found = server.visible_items(f"/api/v1/namespaces/{quote(namespace)}/persistentvolumeclaims")
        if found is None:
            return []
        bound.update((namespace, each["metadata"]["name"]) for each in found if each["spec"].get("volumeName"))
    return [claim for claim in claims if (claim.namespace, claim.name) not in bound]


def _claims_without_class(server: ApiServer, claims: Sequence[Manifest]) -> Iterator[str]:
    classes = server.visible_items(f"{STORAGE_API}/storageclasses") if claims else None
    if classes is None:
        return
    # A volume that was made by hand binds by its class's name, which no object needs to have.
    by_hand = {each["spec"].get("storageClassName") or None for each in server.visible_items("/api/v1/persistentvolumes") or ()}
    unserved: dict[tuple[str | None, str], list[str]] = {}
    for claim in claims:
        spec = claim.body.get("spec", {})
        name = spec.get("storageClassName")
        if name != "" and name not in by_hand and _class_of(spec, classes) is None:
            unserved.setdefault((name, _way_to_name_class(claim)), []).append(claim.name)
    known = ", ".join(each["metadata"]["name"] for each in classes) or "none"
    for (name, way_out), names in unserved.items():
        lacked = f"storage class {name}" if name else "default storage class"
        yield f"the cluster has no {lacked} for the claims {', '.join(names)}; {way_out} (its classes: {known})"


def _way_to_name_class(claim: Manifest) -> str:
    options = {CACHE_CLAIM: "--storage-class"} | dict.fromkeys(("postgresql", "redis", "s3"), "--stores-class")
    return f"name one with `aiprod k8s init {options[claim.name]}`" if claim.name in options else "set their storageClassName"


def _class_of(claim: Object, classes: Sequence[Object]) -> Object | None:
    if (name := claim.get("storageClassName")) is not None:
        return next((each for each in classes if each["metadata"]["name"] == name), None)
    return next((each for each in classes if "true" in map(each["metadata"].get("annotations", {}).get, DEFAULT_CLASS_ANNOTATIONS)), None)


def _missing_runtime_classes(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    wanted = {name for manifest in manifests for name in manifest.runtime_classes()}
    wanted -= {manifest.name for manifest in manifests if manifest.kind == "RuntimeClass"}
    found = server.visible_items("/apis/node.k8s.io/v1/runtimeclasses") if wanted else None
    if found is None:
        return
    names = [each["metadata"]["name"] for each in found]
    for name in sorted(wanted.difference(names)):
        way_out = f"create it, or change runtime_class in pools.yaml (its classes: {', '.join(names) or 'none'})"
        yield f"the cluster has no RuntimeClass {name}; {way_out}"


def _operator_blocked_by_policy(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    for policy in (each for each in manifests if str(each) == OPERATORS_POLICY):
        match policy.body:
            case {"spec": {"ingress": [{"from": [{"namespaceSelector": {"matchExpressions": [{"values": list(admitted)}]}}, _]}]}}:
                found = {
                    pod["metadata"]["namespace"] for pod in server.visible_items("/api/v1/pods", labelSelector=OPERATOR_SELECTOR) or ()
                }
                if found and found.isdisjoint(admitted):
                    problem = f"KubeRay runs in namespace {min(found)}, and NetworkPolicy {policy.name} admits {', '.join(admitted)}"
                    yield f"{problem}; move KubeRay, or add its namespace by a patch"
            case _:  # its owner has given it another form
                pass
