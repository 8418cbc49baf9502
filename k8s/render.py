"""Write the parts of an overlay that follow from others.

    serve_config.yaml, pools.yaml, ../../base/worker.yaml -> rayservice.yaml (worker groups, Serve config), disruption.yaml (budgets)

    python -m k8s.render [OVERLAY …]     # default: all overlays

The pod of a worker is written once, in base/worker.yaml: kustomize can only replace the lists of a custom resource as a whole, so each pool
of each overlay would otherwise need its own copy. A test fails if the written files are out of date.
"""

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml
from pydantic import Field, model_validator

from aiprod_components import start_cache
from aiprod_components.text_files import read_text
from aiprod_components.written_values import Strict, read_model

FOLDER = Path(__file__).parent
OVERLAYS = FOLDER / "overlays"
WRITTEN = "# Written by `python -m k8s.render` from serve_config.yaml, pools.yaml and ../../base/worker.yaml; change those.\n"
POOL = "aiprod-pool"  # the label of nodes and pods by which stages select their pool
TAINTS = ("nvidia.com/gpu", POOL)  # reserve nodes for pods with a GPU, or for one pool


def _secret(name: str, **options: bool) -> dict[str, Any]:
    """Describe an environment variable whose value is in the Secret `aiprod` under the same name."""
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": "aiprod", "key": name, **options}}}


API_KEYS = [_secret("PGPASSWORD"), _secret("AIPROD_PEPPER")]
OTHER_KEYS = [_secret(name, optional=True) for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AIPROD_WATERMARK_KEY")]


class Pool(Strict):
    """A worker group of `min` to `max` equal pods, on the nodes that `node_selector` selects.

    A pod that is idle for `idle_seconds` is removed. Ingress and dispatcher run in the pool with `api`, whose pods alone get the database's
    password. Nodes that can be taken back (spot) need `notice_seconds`, the time between the notice and the end: 15 on GKE, 30 on Azure,
    120 on AWS.
    """

    name: str = Field(pattern=r"^[a-z]([a-z0-9-]*[a-z0-9])?$")
    min: int = Field(ge=0)
    max: int = Field(ge=1)
    cpus: int = Field(ge=1)
    memory: str = Field(pattern=r"^\d+Gi$")
    gpus: int = Field(default=0, ge=0)
    node_selector: Mapping[str, str] = {}
    idle_seconds: int = Field(default=300, ge=1)
    api: bool = False
    notice_seconds: int | None = Field(default=None, ge=1)

    @model_validator(mode="after")
    def _in_order(self) -> "Pool":
        if self.min > self.max:
            raise ValueError(f"pool {self.name} has min {self.min} above max {self.max}; raise max")
        return self


class StartCache(Strict):
    """The claim of a volume that many pods can write, and how much of it their converted weights may take."""

    claim: str = Field(min_length=1)
    gigabytes: int = Field(ge=1)


class Pools(Strict):
    """The content of pools.yaml. `models` is the claim of the volume that all pods mount at /models."""

    pools: list[Pool] = Field(min_length=1)
    models: str | None = None
    start_cache: StartCache | None = None


def worker_group(pool: Pool, *, models: str | None, cache: StartCache | None = None) -> dict[str, Any]:
    """Return KubeRay's worker group for a pool."""
    return {
        "groupName": pool.name,
        "replicas": pool.min,
        "minReplicas": pool.min,
        "maxReplicas": pool.max,
        "idleTimeoutSeconds": pool.idle_seconds,
        "labels": {POOL: pool.name},
        "rayStartParams": {"metrics-export-port": "8080", "dashboard-agent-listen-port": "52365"},
        "template": _pod(pool, models=models, cache=cache),
    }


def _pod(pool: Pool, *, models: str | None, cache: StartCache | None) -> dict[str, Any]:
    pod = yaml.safe_load((FOLDER / "base/worker.yaml").read_text(encoding="utf-8"))
    pod["metadata"]["labels"] |= {POOL: pool.name} | ({"aiprod-api": "yes"} if pool.api else {})
    (container,) = pod["spec"]["containers"]
    container["env"] = [*(API_KEYS if pool.api else ()), *OTHER_KEYS]
    container["resources"] = _resources(pool)
    if pool.notice_seconds is not None:
        container["lifecycle"]["preStop"]["exec"]["command"][-1] = str(pool.notice_seconds)
    if pool.node_selector:
        pod["spec"]["nodeSelector"] = pool.node_selector
    if pool.gpus:
        pod["spec"]["tolerations"] = [{"key": TAINTS[0], "operator": "Exists", "effect": "NoSchedule"}]
    pod["spec"].setdefault("tolerations", []).append({"key": TAINTS[1], "operator": "Equal", "value": pool.name, "effect": "NoSchedule"})
    if models is not None:
        container["volumeMounts"].append({"name": "models", "mountPath": "/models", "readOnly": True})
        pod["spec"]["volumes"].append({"name": "models", "persistentVolumeClaim": {"claimName": models, "readOnly": True}})
    if cache is not None:
        container["env"] += [
            {"name": start_cache.FOLDER, "value": "/start-cache"},
            {"name": start_cache.LIMIT, "value": str(cache.gigabytes)},
        ]
        container["volumeMounts"].append({"name": "start-cache", "mountPath": "/start-cache"})
        pod["spec"]["volumes"].append({"name": "start-cache", "persistentVolumeClaim": {"claimName": cache.claim}})
    return pod


def _resources(pool: Pool) -> dict[str, Any]:
    """Return requests equal to limits: Ray counts the limits, and Kubernetes does not evict a pod for using what it requested."""
    amounts = {"cpu": str(pool.cpus), "memory": pool.memory} | ({"nvidia.com/gpu": str(pool.gpus)} if pool.gpus else {})
    return {"requests": amounts, "limits": dict(amounts)}


def rayservice(pools: Pools, *, serve_config: str) -> dict[str, Any]:
    """Return the overlay's patch of base/rayservice.yaml."""
    return {
        "apiVersion": "ray.io/v1",
        "kind": "RayService",
        "metadata": {"name": "aiprod"},
        "spec": {
            "serveConfigV2": serve_config,
            "rayClusterConfig": {
                "workerGroupSpecs": [worker_group(pool, models=pools.models, cache=pools.start_cache) for pool in pools.pools]
            },
        },
    }


def disruption_budgets(pools: Pools) -> Iterator[dict[str, Any]]:
    """Protect the head and the minimum of each pool from eviction. KubeRay's pods have no scale subresource, so percentages do not work."""
    kept = {"head": 1} | {pool.name: pool.min for pool in pools.pools if pool.min}
    for name, count in kept.items():
        yield {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"name": f"aiprod-{name}", "labels": {"app.kubernetes.io/part-of": "aiprod"}},
            "spec": {"minAvailable": count, "selector": {"matchLabels": {"app.kubernetes.io/part-of": "aiprod", POOL: name}}},
        }


class _Dumper(yaml.SafeDumper):
    """Writes texts with several lines as blocks, so that the Serve config stays readable, and no aliases."""

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="|" if "\n" in text else None)


_Dumper.add_representer(str, _text)


def rendered(overlay: Path) -> dict[str, str]:
    """Return the texts of the written files by name."""
    pools, serve_config = read_model(overlay / "pools.yaml", Pools), read_text(overlay / "serve_config.yaml")
    documents = {"rayservice.yaml": [rayservice(pools, serve_config=serve_config)], "disruption.yaml": list(disruption_budgets(pools))}
    return {name: WRITTEN + yaml.dump_all(each, Dumper=_Dumper, sort_keys=False, width=140) for name, each in documents.items()}


def main(names: list[str]) -> None:
    for overlay in [OVERLAYS / name for name in names] or sorted(OVERLAYS.iterdir()):
        for name, text in rendered(overlay).items():
            (overlay / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
