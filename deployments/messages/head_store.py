"""short texts that the processes of a cluster leave for each other, in the key-value store of Ray's head

Every call waits for the head, so call none in an event loop.
"""

from collections.abc import Iterable

import ray

from deployments import ray_internals

NAMESPACE = "aiprod"


def is_there() -> bool:
    """Whether this process is in a cluster, and so has a head."""
    return ray.is_initialized()


def put(key: str, text: str) -> None:
    ray_internals.kv_put.load()(key, text, overwrite=True, namespace=NAMESPACE)


def get(key: str) -> bytes | None:
    return ray_internals.kv_get.load()(key, namespace=NAMESPACE)


def get_all(keys: Iterable[str]) -> dict[str, bytes]:
    """Return those texts that are there, in one call."""
    found = ray_internals.kv_client.load()().internal_kv_multi_get([key.encode() for key in keys], NAMESPACE.encode())
    return {key.decode(): text for key, text in found.items()}
