"""Create or update the Kubernetes Secret `aiprod`, from which the pods read their passwords.

The operator gives some values. Other values that the pods need are generated at random, where that is possible.
"""

import secrets
from base64 import b64encode
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import APPLY_PATCH, MERGE_PATCH, ApiServer
from aiprod.kubernetes.cluster.manifests import Manifest
from aiprod_components.errors import InvalidRequestError

SECRET_NAME = "aiprod"  # the Secret's name
PEPPER = "AIPROD_PEPPER"  # the Secret's entry for the pepper: the random value with which API keys are hashed
# The Deployments that `--trial-stores` adds to a kustomize overlay, for trying AIPROD out. These stores take their
# passwords from the Secret, so any generated password works.
TRIAL_STORES = ("deployment.apps/postgresql", "deployment.apps/redis", "deployment.apps/s3")


def write_secret(
    server: ApiServer,
    manifests: Sequence[Manifest],
    given: Mapping[str, str],
) -> dict[str, str]:
    """Write the `given` values into the Secret, and generate the missing values that the pods of `manifests` need.

    Return for each key whether it was "kept", "generated" or "set".
    Raises InvalidRequestError before anything is changed.
    """
    namespace = manifests[-1].namespace  # the manifests are sorted, with the RayService last
    root = f"/api/v1/namespaces/{quote(namespace)}"
    path = f"{root}/secrets/{SECRET_NAME}"
    found = server.find(path)
    existing: dict[str, str] = (found or {}).get("data") or {}
    if PEPPER in existing and PEPPER in given and existing[PEPPER] != _encode(given[PEPPER]):
        problem = f"the Secret has another {PEPPER}, without which no API key is valid"
        raise InvalidRequestError(f"{problem}; to replace it anyway, use kubectl", field=PEPPER)

    missing = _needed_keys(manifests) - existing.keys() - given.keys()
    # Only the pepper and the trial stores' passwords can be generated. Any other missing value must come from the operator.
    stores = [manifest for manifest in manifests if str(manifest) in TRIAL_STORES]
    can_be_generated = _needed_keys(stores) | {PEPPER}
    if unknown := " ".join(sorted(missing - can_be_generated)):
        way_out = f"export them, and run `aiprod k8s secret OVERLAY {unknown}`"
        raise InvalidRequestError(f"pods need your stores' passwords; {way_out}", field="variables")
    values = {key: secrets.token_hex(32) for key in missing} | dict(given)
    data = {key: _encode(value) for key, value in values.items()}

    if found is None:
        for manifest in manifests:
            if (manifest.kind, manifest.name) == ("Namespace", namespace) and not server.find(root):
                server.patch(root, manifest.body, content_type=APPLY_PATCH)
        empty = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET_NAME}}
        server.create(f"{root}/secrets", empty | {"data": data})
    elif data:
        # Send the version that was read, so that the patch fails instead of replacing a pepper that somebody has just written.
        metadata = {"resourceVersion": found["metadata"]["resourceVersion"]}
        server.patch(path, {"metadata": metadata, "data": data}, content_type=MERGE_PATCH)
    outcomes = {"kept": existing, "generated": missing, "set": given}
    return {key: outcome for outcome, keys in outcomes.items() for key in keys}


def _needed_keys(manifests: Sequence[Manifest]) -> set[str]:
    needed = [pair for manifest in manifests for pair in manifest.needed_secrets()]
    return {key for name, key in needed if name == SECRET_NAME and key}


def _encode(value: str) -> str:
    return b64encode(value.encode()).decode()
