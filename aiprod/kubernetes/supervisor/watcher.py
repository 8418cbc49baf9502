"""Wake the supervisor of upgrades when a RayService, or one of its clusters, pods or ConfigMaps, changes.

A "watch" is a long-running request to Kubernetes' API, which streams the changes to a collection of objects.
"""

from collections.abc import Mapping
from threading import Event, Thread
from time import sleep
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.service import OWN_PODS_SELECTOR, cluster_selector, ray_path

RETRY_SECONDS = 3.0  # the pause before a watch that has ended or failed is opened again


def watch_service(server: ApiServer, *, namespace: str, name: str) -> Event:
    """Start watching the RayService `name` in background threads. Return an event that the threads set at every change.

    While a watch keeps failing, its thread sets the event every few seconds, so the supervisor falls back to polling.
    """
    core = f"/api/v1/namespaces/{quote(namespace)}"
    collections = {
        ray_path(namespace, "rayservices"): {"fieldSelector": f"metadata.name={name}"},
        ray_path(namespace, "rayclusters"): {"labelSelector": cluster_selector(name)},
        f"{core}/pods": {"labelSelector": OWN_PODS_SELECTOR},
        f"{core}/configmaps": {},
    }
    changed = Event()
    for path, selectors in collections.items():
        Thread(target=_follow, args=(server, path, selectors, changed), daemon=True).start()
    return changed


def _follow(server: ApiServer, path: str, selectors: Mapping[str, str], changed: Event) -> None:
    while True:
        try:
            for _ in server.watch(path, **selectors):
                changed.set()
        except KubernetesError:
            # The error is not logged here. The woken supervisor makes its own requests, and logs the error if they fail too.
            # The supervisor may lack just the permission to watch. Then its own requests succeed, and nothing is logged.
            changed.set()
        sleep(RETRY_SECONDS)
