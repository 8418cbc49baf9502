"""Generate the editable files of a kustomize overlay from a planned layout and the cluster's settings (`aiprod k8s init`)."""

import math
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from aiprod import default_config
from aiprod.capacity.layouts.applications import cluster_applications
from aiprod.capacity.layouts.control_plane import DATABASE_CONNECTIONS, plan_control_plane
from aiprod.capacity.layouts.layout import Layout, LayoutChoice
from aiprod.capacity.layouts.report import lines_of
from aiprod.capacity.pools import POOL_LABEL, Cache, Pool, Pools, StartCache
from aiprod.kubernetes.overlay.pods import API_LABEL, CACHE_CLAIM, MODELS_MOUNT, PART_OF, Object
from aiprod.kubernetes.overlay.renderer import (
    CONFIG_FILE,
    DISRUPTION_BUDGETS_FILE,
    KUSTOMIZATION_FILE,
    POOLS_FILE,
    SERVICE_FILE,
    SHIPPED_FOLDER,
    WEIGHTS_FILE,
    dump,
    manifest,
)
from aiprod.kubernetes.overlay.site import Site, ports_of
from aiprod.kubernetes.overlay.weights import Args, download_gigabytes, hub_names, local_paths
from aiprod_components.architectures import HUB_ARGS
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.written_values import read_model
from aiprod_components.start_cache import FREE_FRACTION
from deployments.config.defaults import API, API_BUILDER, DISPATCHER, FAMILY_BUILDER, INGRESS, with_defaults

# The default pool of pods for the ingress and the dispatcher. `min` and `max` count pods; `cpus` and `memory` are per pod.
API_POOL = Pool(name="cpu", min=2, max=4, cpus=4, memory="16Gi", api=True)
SPARE_API_PODS = 2  # how many pods the API pool may add beyond the planned number
DEFAULT_MAX_CONNECTIONS = 100  # PostgreSQL's default `max_connections`
# Each stage's graceful shutdown timeout is raised to at least this value.
# Even a quick stage needs that long, because it may have to wait for a GPU that it shares with a slow stage.
DRAIN_SECONDS = 300
MODELS_CLAIM = "aiprod-models"  # the PersistentVolumeClaim in k8s/components/models
STORES_CLAIMS = ("postgresql", "redis", "s3")  # the PersistentVolumeClaims in k8s/components/stores
ENVIRONMENT_FILE = "environment.yaml"  # the overlay's file with the pods' environment variables
EGRESS_FILE = "egress.yaml"  # the overlay's file with the NetworkPolicies that let pods reach the stores, such as PostgreSQL
SPARE_GB = 20  # extra space in the weights cache for later additions: LoRAs, or a moderator's classifier
# A function that Serve's gRPC proxy calls at its start. Once the Kubernetes Service has stopped routing to the pod,
# the hook stops the pod's gRPC server, so that clients reconnect to another pod.
GRPC_STOP_HOOK = "deployments.api.leaving.stop_grpc_when_unlisted"
# The options of Serve's proxies.
PROXY_OPTIONS = {
    "proxy_location": "EveryNode",
    # The keep-alive must outlast a cloud load balancer's idle timeout, or the load balancer occasionally returns 502.
    "http_options": {"host": "0.0.0.0", "port": 8000, "keep_alive_timeout_s": 620},
}


def check_paths(families: Sequence[Args]) -> None:
    """Raise InvalidRequestError if a family's args name a local path that pods would not have. Pods mount only MODELS_MOUNT."""
    for args in families:
        for arg, path in local_paths(args).items():
            if not PurePosixPath(path).is_relative_to(MODELS_MOUNT):
                problem = f"{arg} of {args['name']} is {path}, which pods do not have"
                on_the_hub = "name it on the hub, or " if arg in HUB_ARGS else ""
                way_out = f"{on_the_hub}put it below {MODELS_MOUNT}, here and on their volume"
                raise InvalidRequestError(f"{problem}; {way_out}", field=arg)


def memory_warnings(layout: Layout, given: Pools) -> Iterator[str]:
    """Yield a warning for each planned pool that needs more RAM per GPU than the user has stated for it in `given`."""
    sizes = {pool.name: pool.ram_gib_per_gpu for pool in given.pools}
    for pool in layout.pools:
        # A planned pool may be a part of one of the user's pools. That pool's size applies then.
        size = sizes.get(pool.name) or sizes.get(pool.part_of or "")
        if size and size < pool.ram_gib_per_gpu:
            problem = f"pool {pool.name} has memory {size}Gi per GPU, too little for its stages"
            yield f"{problem}; its pods ask for {pool.memory}, so check that the nodes have that"


def api_warnings(layout: Layout, given: Pools) -> Iterator[str]:
    """Warn of limits that keep the API from serving the planned throughput."""
    control = plan_control_plane(layout)
    pool = next(pool for pool in (*_cpu_pools(layout, given), *layout.pools) if pool.api)
    if control.pods > max(pool.max, API_POOL.min):
        yield f"pool {pool.name} has max {pool.max}, and the API needs {control.pods} pods for this throughput; raise it, and plan again"
    elif control.wanted_pods > control.pods:
        problem = f"the API has {control.pods} pods, and would need {control.wanted_pods} to keep these GPUs busy with such small videos"
        yield f"{problem}; for that throughput, raise pool {pool.name} and the num_replicas of {INGRESS} and {DISPATCHER}"
    connections = DATABASE_CONNECTIONS * (min(control.ingress_replicas, pool.max) + min(control.dispatcher_replicas, pool.max))
    if connections > DEFAULT_MAX_CONNECTIONS:
        yield f"the API may open {connections} connections to PostgreSQL; raise its max_connections, or use a pooler"


def claimed_gigabytes(overlay: Path) -> int:
    """Return the size of an existing overlay's cache, or 0 if it has none or cannot be read."""
    try:
        cache = read_model(overlay / POOLS_FILE, Pools).cache
    except InvalidRequestError:
        return 0
    return cache.gigabytes if cache else 0


def overlay_files(choice: LayoutChoice, site: Site, given: Pools, *, claimed: int = 0) -> dict[str, str]:
    """Return the texts by name, for a choice on the `given` pools. Rendering adds the rest.

    A planned cache has at least the `claimed` gigabytes, since Kubernetes cannot shrink a claim.
    """
    pools = _pools(choice.layout, site, given, claimed=claimed)
    api_pool = next(pool for pool in pools.pools if pool.api)
    written = pools.model_dump(mode="json", exclude_defaults=True)
    for entry, pool in zip(written["pools"], pools.pools, strict=True):
        entry.update(min=pool.min, max=pool.max)  # also where they are the defaults
    plan = "".join(f"# {line}\n" for line in lines_of(choice))
    edit = "# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.\n"
    files = {
        CONFIG_FILE: f"{edit}#\n{plan}\n{_compact(_serve_config(choice.layout, site, api_pool))}",
        POOLS_FILE: edit + _compact(written),
        ENVIRONMENT_FILE: "# Variables for all pods, and the address of Redis or the class of the trial stores.\n" + dump(_patches(site)),
    }
    if policies := list(_egress(site)):
        files[EGRESS_FILE] = "# Pods may reach the ports of your stores.\n" + dump(policies)
    components = {
        "models": pools.models == MODELS_CLAIM,
        "monitoring": site.monitoring,
        "stores": site.trial_stores,
    }
    kustomization = {
        "apiVersion": "kustomize.config.k8s.io/v1beta1",
        "kind": "Kustomization",
        "namespace": site.namespace,
        "resources": [f"{SHIPPED_FOLDER.name}/base", DISRUPTION_BUDGETS_FILE, WEIGHTS_FILE, *files.keys() & {EGRESS_FILE}],
        "components": [f"{SHIPPED_FOLDER.name}/components/{name}" for name in components if components[name]],
        "patches": [{"path": SERVICE_FILE}, {"path": ENVIRONMENT_FILE}],
        "images": [site.image_entry],
    }
    return files | {KUSTOMIZATION_FILE: dump([kustomization])}


def _pools(layout: Layout, site: Site, given: Pools, *, claimed: int) -> Pools:
    """Return the planned pools, with the operator's other pools and volumes or else defaults."""
    models = given.models or (MODELS_CLAIM if any(map(local_paths, layout.family_args)) else None)
    cache = given.cache
    converted = given.start_cache
    if sources := {source for args in layout.family_args for source in hub_names(args).values()}:
        fetched = sum(map(download_gigabytes, sources))
        # Converted weights are no larger than their files, and are cached only while a fraction of the volume is free.
        needed = math.ceil((2 * fetched + SPARE_GB) / (1 - FREE_FRACTION))
        cache = cache or Cache(gigabytes=max(needed, claimed))
        converted = converted or StartCache(claim=CACHE_CLAIM, gigabytes=fetched)
    if cache is not None:
        cache = Cache(
            gigabytes=cache.gigabytes,
            storage_class=site.storage_class or cache.storage_class,
            one_node=site.one_node or cache.one_node,
        )
    pools = (*_cpu_pools(layout, given), *layout.pools)
    changes = {"pools": pools, "models": models, "cache": cache, "start_cache": converted}
    return given.model_copy(update=changes | {"runtime_class": site.runtime_class or given.runtime_class})


def _cpu_pools(layout: Layout, given: Pools) -> list[Pool]:
    """Return the given pools without GPUs, and one for the API unless it has one."""
    pools: dict[str, Pool] = {}
    for pool in given.pools:
        if not pool.max_gpus:
            sizes = {"cpus": pool.cpus or API_POOL.cpus, "memory": pool.memory or API_POOL.memory}
            pools[pool.name] = pool.model_copy(update=sizes)
    if not any(pool.api for pool in (*pools.values(), *layout.pools)):
        pods = plan_control_plane(layout).pods
        planned = API_POOL.model_copy(update={"min": pods, "max": pods + SPARE_API_PODS})
        pools[API_POOL.name] = pools.get(API_POOL.name, planned).model_copy(update={"api": True})
    return list(pools.values())


def _serve_config(layout: Layout, site: Site, api_pool: Pool) -> Object:
    control = plan_control_plane(layout)
    replicas = {INGRESS: min(control.ingress_replicas, api_pool.max), DISPATCHER: min(control.dispatcher_replicas, api_pool.max)}

    def deployment(name: str, **more: Any) -> Object:
        # On different pods, so that the API outlives the loss of one.
        spread = {"num_replicas": replicas[name], "max_replicas_per_node": 1}
        options = {"num_cpus": 1, "label_selector": {POOL_LABEL: api_pool.name}}
        return {"name": name, **spread, **more, "ray_actor_options": options}

    slots = math.ceil(layout.job_slots / replicas[DISPATCHER])
    api = {
        "name": API,
        "route_prefix": "/",
        "import_path": API_BUILDER,
        "args": {"families": layout.family_args, "keys": True, **control.raised_limits, **site.api_args},
        "deployments": [deployment(INGRESS), deployment(DISPATCHER, user_config={"slots": slots})],
    }
    models = cluster_applications(layout, cpu_pool=api_pool.name)
    for stage in (each for application in models for each in application["deployments"]):
        if with_defaults(stage)["graceful_shutdown_timeout_s"] < DRAIN_SECONDS:
            stage["graceful_shutdown_timeout_s"] = DRAIN_SECONDS
    applications = [*models, api]
    _share_args(applications)
    grpc = read_yaml(default_config.DEFAULT_CONFIG).content["grpc_options"]
    grpc["grpc_servicer_functions"].append(GRPC_STOP_HOOK)
    return {**PROXY_OPTIONS, "grpc_options": grpc, "applications": applications}


def _share_args(applications: Sequence[Object]) -> None:
    """Make each family's args one object, so that YAML has them in one place to edit."""
    own = {each["name"]: each["args"] for each in applications if each["import_path"] == FAMILY_BUILDER}
    for args in (each["args"] for each in applications if "families" in each["args"]):
        args["families"] = [own.setdefault(each["name"], dict(each)) for each in args["families"]]


def _patches(site: Site) -> Iterator[Object]:
    yield manifest("v1", "ConfigMap", "aiprod", data=dict(site.env))
    if site.stores_class:
        for claim in STORES_CLAIMS:
            yield manifest("v1", "PersistentVolumeClaim", claim, spec={"storageClassName": site.stores_class})
    if not site.trial_stores:
        cluster = {"gcsFaultToleranceOptions": {"redisAddress": site.address_of("redis")}}
        yield manifest("ray.io/v1", "RayService", "aiprod", spec={"rayClusterConfig": cluster})


def _egress(site: Site) -> Iterator[Object]:
    """Open the ports of the given addresses: the base has only the usual ones, and none of pods."""
    users: dict[str, tuple[Mapping[str, str], Sequence[str | None]]] = {
        "api-to-own-postgresql": (API_LABEL, [site.database]),
        "head-to-own-redis": ({POOL_LABEL: "head"}, [site.redis]),
        "all-to-own-endpoints": ({}, list(site.env.values())),
    }
    outside = {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["169.254.0.0/16"]}}
    peers: list[Object] = [outside, {"namespaceSelector": {}}]
    for name, (labels, addresses) in users.items():
        if ports := sorted({port for each in addresses for port in ports_of(each or "")}):
            spec = {
                "podSelector": {"matchLabels": {**PART_OF, **labels}},
                "policyTypes": ["Egress"],
                "egress": [
                    {"to": peers, "ports": [{"protocol": "TCP", "port": port} for port in ports]},
                ],
            }
            yield manifest("networking.k8s.io/v1", "NetworkPolicy", name, spec=spec)


def _compact(content: Object) -> str:
    """Write flat maps on one line."""
    return yaml.safe_dump(
        content,
        sort_keys=False,
        default_flow_style=None,
        allow_unicode=True,
        width=140,
    )
