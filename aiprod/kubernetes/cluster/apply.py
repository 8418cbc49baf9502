"""Apply manifests to a Kubernetes cluster with server-side apply, after checking that all of them can be applied.

The cluster must know each object's kind, and have the Secrets and whatever else the pods need to start (`preconditions.py`).
It must also accept the manifests in a dry run.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import APPLY_PATCH, ApiServer, KubernetesError, Object, UnavailableError
from aiprod.kubernetes.cluster.manifests import Manifest
from aiprod.kubernetes.cluster.preconditions import unmet_preconditions
from aiprod.kubernetes.cluster.variables import DIGESTS_MANAGER, add_digests, keep_digests, record_baseline_digests

OPERATORS = {"ray.io": "KubeRay", "monitoring.coreos.com": "Prometheus' operator"}  # the operator that provides each API group
KUBERAY = "kuberay-operator"  # the name under which KubeRay owns fields in server-side apply (its "field manager")


class CheckedManifests:
    """Manifests that have been checked and are ready to apply.

    The constructor runs the checks, and changes nothing in the cluster. It raises one KubernetesError that lists the problems.
    With `force`, applying takes over fields that another field manager owns.
    """

    def __init__(self, server: ApiServer, manifests: Sequence[Manifest], *, force: bool) -> None:
        self._server = server
        self._manifests = manifests
        self._force = force
        self._resources = _resources(server, {manifest.api_version for manifest in manifests})  # how the cluster describes each kind
        new_namespaces = {manifest.name for manifest in manifests if manifest.kind == "Namespace"}
        problems = [*self._missing_kinds(), *self._missing_secrets(), *unmet_preconditions(server, manifests)]
        problems = problems or list(self._refusals(new_namespaces))  # the dry run, only if the other checks have passed
        if problems:
            raise KubernetesError(f"nothing was applied: {'. '.join(problems)}")

    def apply(self) -> Iterator[Manifest]:
        """Apply one manifest after the other, and yield each when it is done."""
        # Before any Secret changes, record hashes of the running pods' environment variables. Comparing with those hashes
        # later shows whether the variables have changed, which needs a new Ray cluster (see `variables.py`).
        for service in (each for each in self._manifests if each.kind == "RayService"):
            record_baseline_digests(self._server, namespace=service.namespace, name=service.name)
        for number, manifest in enumerate(self._manifests):
            try:
                if manifest.kind == "RayService":
                    self._send_service(manifest)
                else:
                    self._send(manifest)
            except KubernetesError as error:
                done = f"{number} of {len(self._manifests)} objects are applied"
                raise KubernetesError(f"{manifest}: {error}. {done}; applying again completes the rest") from error
            yield manifest

    def _missing_kinds(self) -> Iterator[str]:
        """Yield a problem for each kind of object that the cluster does not know."""
        for version, kind in dict.fromkeys((manifest.api_version, manifest.kind) for manifest in self._manifests):
            if (version, kind) not in self._resources:
                operator = OPERATORS.get(version.partition("/")[0], "its CustomResourceDefinition")
                yield f"the cluster has no kind {kind} in {version}; install {operator} first, or leave these objects out"

    def _missing_secrets(self) -> Iterator[str]:
        """Yield a problem for each Secret, or key of one, that pods need and that is neither in the cluster nor in the manifests."""
        needed: dict[tuple[str, str], set[str | None]] = {}
        for manifest in self._manifests:
            for name, key in manifest.needed_secrets():
                needed.setdefault((manifest.namespace, name), set()).add(key)
        for (namespace, name), keys in needed.items():
            try:
                found = self._server.find(f"/api/v1/namespaces/{quote(namespace)}/secrets/{quote(name)}")
            except KubernetesError as error:
                if error.status == 403:  # a user who may not read Secrets may still apply
                    continue
                raise
            given = [each.body for each in self._manifests if (each.kind, each.namespace, each.name) == ("Secret", namespace, name)]
            secrets = [*given, found] if found else given
            present_keys = {key for secret in secrets for part in ("data", "stringData") for key in secret.get(part) or ()}
            missing = sorted(key for key in keys if key and key not in present_keys)
            if missing or not secrets:
                problem = f"lacks {', '.join(missing)}" if missing else "does not exist"
                yield f"Secret {name} {problem}; pods in namespace {namespace} would wait: `aiprod k8s secret OVERLAY` creates it"

    def _refusals(self, created_namespaces: set[str]) -> Iterator[str]:
        roles = {manifest.name for manifest in self._manifests if manifest.kind == "Role"}
        for manifest in self._manifests:
            try:
                self._send(manifest, dryRun="All")
            except KubernetesError as error:
                if isinstance(error, UnavailableError) and error.status != 500:  # it also responds with 500 to an unknown field
                    raise
                # A dry run creates neither a namespace, nor the Role that a binding names. The API server admits nothing without them.
                lacks_own_part = manifest.namespace in created_namespaces or manifest.body.get("roleRef", {}).get("name") in roles
                if error.status != 404 or not lacks_own_part:
                    yield f"{manifest}: {error}" + "; --force takes these fields over" * (error.status == 409)

    def _send_service(self, service: Manifest) -> None:
        """Apply a RayService for the variables that its pods would get now."""
        add_digests(self._server, service)
        self._send(service)
        keep_digests(self._server, service)
        record_baseline_digests(self._server, namespace=service.namespace, name=service.name)

    def _send(self, manifest: Manifest, **query: str) -> None:
        resource = self._resources[manifest.api_version, manifest.kind]
        namespace = f"/namespaces/{quote(manifest.namespace)}" if resource["namespaced"] else ""
        path = f"{_root(manifest.api_version)}{namespace}/{resource['name']}/{quote(manifest.name)}"
        # Client-side apply keeps a copy in an annotation, for which KubeRay's objects are too large.
        send = partial(self._server.patch, path, manifest.body, content_type=APPLY_PATCH, **query)
        try:
            send(fieldValidation="Strict", force=str(self._force).lower())
        except KubernetesError as error:
            # KubeRay decides nothing in a spec. It owns fields where it had to add its finalizer. The digests are ours.
            managers = set(re.findall(r'conflicts? with "([^"]+)"', str(error)))
            if not managers or managers - {KUBERAY, DIGESTS_MANAGER} or manifest.kind not in ("RayService", "RayJob"):
                raise
            send(fieldValidation="Strict", force="true")


def _resources(server: ApiServer, versions: set[str]) -> dict[tuple[str, str], Object]:
    """Return the cluster's descriptions of the kinds of these API versions, by version and kind."""
    listed = {version: (server.find(_root(version)) or {}).get("resources") or [] for version in versions}
    return {(version, each["kind"]): each for version, found in listed.items() for each in found if "/" not in each["name"]}


def _root(api_version: str) -> str:
    return f"/{'apis' if '/' in api_version else 'api'}/{quote(api_version)}"
