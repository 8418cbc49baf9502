"""Share short strings between a cluster's processes through the key-value store of Ray's head node (GCS).

Every call blocks until the head responds, so never call these functions in an event loop.
"""

from collections.abc import Iterable

import ray

from deployments import ray_internals

NAMESPACE = "aiprod"


def is_connected() -> bool:
    """Return whether this process is connected to a Ray cluster."""
    return ray.is_initialized()


def put(key: str, text: str) -> None:
    kv_put = ray_internals.kv_put.load()  # `load` imports the private function of Ray at its first use
    kv_put(key, text, overwrite=True, namespace=NAMESPACE)


def get(key: str) -> bytes | None:
    kv_get = ray_internals.kv_get.load()
    return kv_get(key, namespace=NAMESPACE)


def get_all(keys: Iterable[str]) -> dict[str, bytes]:
    """Return the values of the keys that exist, in one round trip."""
    get_client = ray_internals.kv_client.load()
    found = get_client().internal_kv_multi_get([key.encode() for key in keys], NAMESPACE.encode())
    return {key.decode(): text for key, text in found.items()}
