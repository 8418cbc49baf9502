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
    ray_internals.kv_put.load()(key, text, overwrite=True, namespace=NAMESPACE)


def get(key: str) -> bytes | None:
    return ray_internals.kv_get.load()(key, namespace=NAMESPACE)


def get_all(keys: Iterable[str]) -> dict[str, bytes]:
    """Return the values of the keys that exist, in one round trip."""
    found = ray_internals.kv_client.load()().internal_kv_multi_get([key.encode() for key in keys], NAMESPACE.encode())
    return {key.decode(): text for key, text in found.items()}
