"""Read Kubernetes manifests from a kustomize folder, a file or stdin.

The manifests are sorted into an order in which they can be created: namespaces first, and RayServices last.
"""

import math
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from aiprod.kubernetes.cluster.api_server import KubernetesError, Object
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import YamlLoader
from aiprod_components.files.text_files import read_text

KUSTOMIZE_SECONDS = 120  # the timeout of `kubectl kustomize`; long, since an overlay may download its base


@dataclass(frozen=True)
class Manifest:
    """A Kubernetes object to apply. `body` is the whole object. `namespace` is ignored for cluster-wide kinds."""

    api_version: str
    kind: str
    name: str
    namespace: str
    body: Object

    def __str__(self) -> str:
        """Name the object as kubectl does: `rayservice.ray.io/aiprod`."""
        api_group = self.api_version.rpartition("/")[0]  # empty for Kubernetes' core kinds
        resource = f"{self.kind.lower()}.{api_group}".rstrip(".")
        return f"{resource}/{self.name}"

    def needed_secrets(self) -> Iterator[tuple[str, str | None]]:
        """Yield (name, key) for each Secret that this object's pods need in order to start.

        The key is None if a pod refers to the whole Secret.
        """
        # Each `location` is a pair (key, dict) from anywhere in the body, such as ("secretKeyRef", {"name": …}).
        for location in _nested_mappings(self.body):
            match location:
                case (_, {"optional": True}) | ("envFrom", {"secretRef": {"optional": True}}):
                    pass  # a pod also starts without an optional Secret
                case ("secretKeyRef", {"name": str(name), "key": str(key)}):
                    yield name, key
                case ("secret", {"secretName": str(name)}) | ("envFrom", {"secretRef": {"name": str(name)}}):
                    yield name, None
                case _:
                    pass

    def runtime_classes(self) -> set[str]:
        """Return the RuntimeClasses that this object's pods name."""
        return {str(each["runtimeClassName"]) for _, each in _nested_mappings(self.body) if each.get("runtimeClassName")}


def references(node: Any, kind: str, location: str = "") -> Iterator[tuple[str, Object]]:
    """Yield each place inside `node` where environment variables refer to a `kind` of object: "ConfigMap" or "Secret".

    Each result is the reference's path (a JSON pointer) and the reference itself. `location` is the path of `node`.
    """
    prefix = kind[0].lower() + kind[1:]  # as in the keys `configMapRef` and `secretKeyRef`
    if isinstance(node, dict) and location.endswith((f"/{prefix}Ref", f"/{prefix}KeyRef")) and "name" in node:
        yield location, node
    elif isinstance(node, dict | list):
        for key, value in node.items() if isinstance(node, dict) else enumerate(node):
            yield from references(value, kind, f"{location}/{key}")


def read_manifests(source: str, *, namespace: str) -> list[Manifest]:
    """Return the manifests of a source, sorted: namespaces first, and RayServices last, because their pods need the rest."""
    if source != "-" and not Path(source).exists():
        where = "`aiprod k8s init` writes an overlay, and a clone has some under k8s/overlays"
        raise InvalidRequestError(f"{source} is neither a folder nor a file here; {where}", field="source")
    if Path(source).is_dir():
        text = _kustomize(source)
    else:
        text = sys.stdin.read() if source == "-" else read_text(source)
    try:
        documents = [document for document in yaml.load_all(text, Loader=_Loader) if document]
    except yaml.YAMLError as error:
        raise InvalidRequestError(f"{source} is not YAML: {error}", field="source") from error
    manifests = [manifest for document in documents for manifest in _manifests(document, source=source, namespace=namespace)]
    if not manifests:
        raise InvalidRequestError(f"{source} has no Kubernetes object; name an overlay under k8s/overlays", field="source")
    return sorted(manifests, key=lambda manifest: (manifest.kind != "Namespace", manifest.kind == "RayService"))


def _manifests(document: Any, *, source: str, namespace: str) -> Iterator[Manifest]:
    match document:
        case {"kind": str(kind), "items": list(items)} if kind.endswith("List"):
            for item in items:
                yield from _manifests(item, source=source, namespace=namespace)
        case {"apiVersion": str(version), "kind": str(kind), "metadata": {"name": str(name), **metadata}} if name:
            yield Manifest(version, kind, name, str(metadata.get("namespace") or namespace), document)
        case _:
            problem = f"{source} has {str(document)[:80]!r}, which is not a Kubernetes object"
            raise InvalidRequestError(f"{problem}; each needs apiVersion, kind and metadata.name", field="source")


def _kustomize(folder: str) -> str:
    if shutil.which("kubectl") is None:
        raise KubernetesError(f"kubectl, which builds {folder}, is not installed; see https://kubernetes.io/docs/tasks/tools")
    try:
        done = subprocess.run(["kubectl", "kustomize", folder], capture_output=True, text=True, check=False, timeout=KUSTOMIZE_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise KubernetesError(f"`kubectl kustomize {folder}` has not ended within {KUSTOMIZE_SECONDS} s; run it to see why") from error
    if done.returncode:
        raise KubernetesError(f"`kubectl kustomize {folder}` failed: {done.stderr or done.returncode}")
    return done.stdout


class _Loader(YamlLoader):
    """Keeps as text what only PyYAML reads as something else. kustomize writes such texts without quotes."""


def _text(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> str:
    return node.value


def _integer(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> int | str:
    try:
        number = loader.construct_yaml_int(node)
    except ValueError:  # such as 0x_
        return node.value
    return number if -(2**63) <= number < 2**64 else node.value


def _float(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> float | str:
    number = loader.construct_yaml_float(node)
    return number if math.isfinite(number) else node.value


for _tag, _read in {"timestamp": _text, "value": _text, "merge": _text, "int": _integer, "float": _float}.items():
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _read)


def _nested_mappings(node: Any, field: str = "") -> Iterator[tuple[str, Object]]:
    """Yield every map in a document, with the field that holds it or its list."""
    if isinstance(node, dict):
        yield field, node
        for name, value in node.items():
            yield from _nested_mappings(value, name)
    elif isinstance(node, list):
        for value in node:
            yield from _nested_mappings(value, field)
