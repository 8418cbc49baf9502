"""Check a Serve config against KubeRay's worker groups, to catch mistakes that would otherwise show only once pods run."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory

from aiprod.capacity.pools import EPSILON, POOL_LABEL
from aiprod.kubernetes.overlay.pods import API_LABEL, Object
from aiprod.kubernetes.overlay.weights import catalogue_name, hub_names, local_paths
from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.families.base import Family
from aiprod_components.hub.catalogue import download_of
from aiprod_components.stages import needs_gpu, stages_of
from deployments.addresses import is_local_host
from deployments.config.defaults import DISPATCHER, INGRESS
from deployments.config.plugins import unchecked_plugins, uninstalled_plugins
from deployments.config.resources import RESOURCE_NOUNS
from deployments.config.serve_config import load_config, read_config
from deployments.config.view import Deployment, ServeConfig
from deployments.head.unplaced import matches, selector_values

OWN_DISK_GB = 20  # how much a worker pod may write to its own disk: the size limit of /tmp in worker.yaml

Warn = Callable[[str], None]


@dataclass(frozen=True)
class WorkerGroup:
    """A KubeRay worker group."""

    name: str
    labels: Mapping[str, str]  # its Ray labels, which a deployment's selector is matched against
    pods: float  # its max number of pods; infinite if it has no limit
    resources: Mapping[str, float]  # each pod's amounts of "CPU" and "GPU", as Ray counts them
    has_database: bool  # whether its pods get the database's credentials, as the pods that run the API do
    container: Object  # the spec of Ray's container

    def is_selected(self, selector: Mapping[str, str]) -> bool:
        """Return whether a label selector may match this group."""
        # Ray sets its own labels (ray.io/...) only when a node starts, so they cannot be checked here.
        checkable_keys = [key for key in selector if not key.startswith("ray.io/")]
        return all(matches(self.labels.get(key), selector[key]) for key in checkable_keys)


@dataclass(frozen=True)
class Demand:
    """The resources that a deployment needs to start, and the worker groups that its selector matches."""

    name: str  # the deployment's name in messages
    max_replicas_per_pod: float  # max replicas on one Ray node, which is a pod; infinite if there is no limit
    needs: Mapping[str, float]  # the resources of one replica
    replicas: int  # how many replicas it starts with
    selector: Mapping[str, str]
    groups: Sequence[WorkerGroup]

    def capacity_in(self, group: WorkerGroup) -> float:
        """Return how many of this deployment's replicas a group could hold if it ran nothing else."""
        # Collect the limits on the replicas per pod: `max_replicas_per_pod`, and one for each resource. EPSILON absorbs rounding errors.
        counts = [self.max_replicas_per_pod]
        for name, amount in self.needs.items():
            if name not in group.resources:
                continue
            if name == "GPU" and amount < 1:  # a replica's fraction of a GPU cannot be split over two GPUs
                counts.append(group.resources[name] * math.floor(1 / amount + EPSILON))
            else:
                counts.append(math.floor(group.resources[name] / amount + EPSILON))
        return min(counts) * group.pods if min(counts) else 0


def check_service(service: Object, *, warn: Warn) -> None:
    """Check the Serve config of a RayService that the API server admits. Raises ConfigError."""
    spec = service.get("spec", {})
    groups = spec.get("rayClusterConfig", {}).get("workerGroupSpecs") or []
    with TemporaryDirectory() as folder:
        path = Path(folder) / "serveConfigV2"
        path.write_text(spec.get("serveConfigV2", ""), encoding="utf-8")
        try:
            check_on_pools(path, groups, warn=warn)
        except ConfigError as error:
            problem = error.message.replace(str(path), path.name)
            raise ConfigError(f"nothing was applied: {problem}", field=path.name) from error


def check_on_pools(path: Path, worker_groups: Sequence[Object], *, warn: Warn) -> None:
    """Check a Serve config, and compare it with the pods. Raises ConfigError."""
    config = load_config(path, in_cluster=True)
    groups = [_read_group(group) for group in worker_groups]
    demands = list(_demands(config, groups))
    errors = [*_proxy_errors(config, groups), *_api_errors(config, groups)]
    errors += list(_placement_errors(demands, groups)) or _crowding_errors(demands)
    errors += _cache_errors(config, groups)
    errors += _plugin_errors(config)
    if not errors:
        elsewhere = set(_unreadable(config, warn=warn))
        _, families = read_config(path, elsewhere=elsewhere, in_cluster=True)
        errors += _forgotten_stages(config, families, groups)
    if errors:
        raise ConfigError(f"{path}: {'; '.join(errors)}")
    unknown = _unknown_pools(demands, groups)
    for warning in (*unknown, *_without_keys(config), *_unmounted(config, groups)):
        warn(warning)


def _read_group(group: Object) -> WorkerGroup:
    """Count resources as KubeRay does: the group's own, else Ray's options, else the container's."""
    template = group["template"]
    container: Object = next(iter(template.get("spec", {}).get("containers", ())), {})
    given = container.get("resources", {})
    amounts = given.get("requests", {}) | given.get("limits", {})
    options = group.get("rayStartParams") or {}
    gpus = next((amounts[name] for name in amounts if name.endswith("gpu") or "/mig-" in name), 0)
    counts = {
        "CPU": options.get("num-cpus", amounts.get("cpu")),
        "GPU": options.get("num-gpus", gpus),
        **{name.upper(): count for name, count in group.get("resources", {}).items()},
    }
    return WorkerGroup(
        name=group["groupName"],
        labels=group.get("labels", {}),
        pods=group.get("maxReplicas", math.inf),
        resources={name: _whole(str(counts[name])) for name in RESOURCE_NOUNS if counts[name] is not None},
        has_database=API_LABEL.items() <= template.get("metadata", {}).get("labels", {}).items(),
        container=container,
    )


def _whole(quantity: str) -> int:
    return math.ceil(float(quantity[:-1]) / 1000 if quantity.endswith("m") else float(quantity))


def _demands(config: ServeConfig, groups: Sequence[WorkerGroup]) -> Iterator[Demand]:
    for deployment in config.deployments:
        amounts = {name: deployment.needs.get(name) for name in RESOURCE_NOUNS}
        yield Demand(
            name=deployment.qualified_name,
            max_replicas_per_pod=deployment.max_replicas_per_node or math.inf,
            needs={name: amount for name, amount in amounts.items() if amount},
            replicas=deployment.first_replicas,
            selector=deployment.label_selector,
            groups=_selected(deployment, groups),
        )


def _selected(deployment: Deployment, groups: Sequence[WorkerGroup]) -> list[WorkerGroup]:
    return [group for group in groups if group.is_selected(deployment.label_selector)]


def _placement_errors(demands: Sequence[Demand], groups: Sequence[WorkerGroup]) -> Iterator[str]:
    for demand in demands:
        capacity = sum(map(demand.capacity_in, demand.groups))
        if not demand.groups:
            selector = ", ".join(f"{key}: {value}" for key, value in demand.selector.items())
            yield f"{demand.name} selects {selector}, which no pool has; the pools are {_names(groups)}"
        elif not capacity:
            pods = ", ".join(f"{each.name} has {_amounts(each.resources)}" for each in demand.groups)
            problem = f"{demand.name} needs {_amounts(demand.needs)}, and a pod of {pods}"
            yield f"{problem}; ask for less, or enlarge the pods in pools.yaml"
        elif capacity < demand.replicas:
            problem = f"{demand.name} starts with {demand.replicas} replicas"
            yield f"{problem}, and {capacity:g} fit in {_names(demand.groups)}; raise max in pools.yaml"


def _unknown_pools(demands: Sequence[Demand], groups: Sequence[WorkerGroup]) -> Iterator[str]:
    """Find names that match nothing in selectors that do find a pool."""
    pools = {group.labels.get(POOL_LABEL) for group in groups}
    for demand in (each for each in demands if POOL_LABEL in each.selector):
        for name in selector_values(demand.selector[POOL_LABEL]):
            if name not in pools:
                yield f"{demand.name} names the unknown pool {name}; the pools are {_names(groups)}"


def _crowding_errors(demands: Sequence[Demand]) -> Iterator[str]:
    """Compare each selection of pools with all first replicas that can go nowhere else."""
    selections = {_names(demand.groups): demand.groups for demand in demands}
    for names, groups in selections.items():
        confined = [each for each in demands if all(group in groups for group in each.groups)]
        for resource, noun in RESOURCE_NOUNS.items():
            users = [each for each in confined if each.replicas and resource in each.needs]
            needed = sum(each.replicas * each.needs[resource] for each in users)
            if resource == "GPU":  # no two fractions above a half fit on one GPU
                needed = max(
                    needed,
                    sum(each.replicas for each in users if each.needs["GPU"] > 0.5),
                )
            there = sum(group.pods * group.resources.get(resource, math.inf) for group in groups)
            if needed > there + EPSILON:
                problem = f"{', '.join(each.name for each in users)} start with {needed:g} {noun}"
                yield f"{problem}, and there are {there:g} in {names}; raise max in pools.yaml"


def _proxy_errors(config: ServeConfig, groups: Sequence[WorkerGroup]) -> Iterator[str]:
    proxies = config.proxies
    if is_local_host(host := proxies.http_options.host or ""):
        yield f"http_options.host is {host}, which neither probes nor the Service reach; set 0.0.0.0"
    if (location := proxies.proxy_location) != "EveryNode":
        yield f"proxy_location is {location}, and a pod is ready only with a proxy; set EveryNode"
    ports = [port for group in groups for port in group.container.get("ports", ())]
    for block, name, port in (
        ("http_options", "serve", proxies.http_options.port),
        ("grpc_options", "serve-grpc", proxies.grpc_options.port),
    ):
        if others := {each["containerPort"] for each in ports if each.get("name") == name} - {port}:
            yield f"{block}.port is {port}, and the pods offer {min(others)}; set that"


def _api_errors(config: ServeConfig, groups: Sequence[WorkerGroup]) -> Iterator[str]:
    for api in config.apis:
        if error := api.args.fits_one_machine_only:
            yield f"api.args: {error}"
        for name in (INGRESS, DISPATCHER):
            if barred := [group for group in _selected(api.deployment(name), groups) if not group.has_database]:
                problem = f"api.{name} may run in {_names(barred)}, without access to the database"
                yield f"{problem}; give it the label_selector of a pool with api: true"


def _without_keys(config: ServeConfig) -> Iterator[str]:
    if not all(api.args.keys for api in config.apis):
        yield "api.args.keys is off, so only clients in its own pods are answered; set keys: true"


def _cache_errors(config: ServeConfig, groups: Sequence[WorkerGroup]) -> Iterator[str]:
    """Find models whose download would get a pod evicted."""
    mounts = [mount for group in groups for mount in _mounts(group) if not mount.get("readOnly")]
    if any(mount["mountPath"] not in ("/tmp", "/start-cache") for mount in mounts):
        return
    for args in config.served_args.values():
        name = catalogue_name(hub_names(args).get("weights", ""))
        if name and (size := download_of(name)).least_gb > OWN_DISK_GB:
            problem = f"{args['name']}.args.weights is {name}, with {size.least_gb} GB or more"
            way_out = f"add `cache: {{gigabytes: {2 * size.most_gb}}}` to pools.yaml"
            yield f"{problem}, and a pod may write {OWN_DISK_GB}; {way_out}"


def _plugin_errors(config: ServeConfig) -> Iterator[str]:
    """Find mistakes in the declarations and options of plugins. These need none of the pods' files."""
    for args in config.served_args.values():
        if args.get("plugins") and not uninstalled_plugins(args):
            from deployments.service.parsing.request_reader import check_plugin_fields  # imports the pipelines

            plugins = unchecked_plugins(args)
            try:
                check_plugin_fields(plugins)
                for use in plugins:
                    _ = use.options  # validates them
            except ConfigError as error:
                yield f"{args['name']}.args.plugins: {error.message}"


def _unreadable(config: ServeConfig, *, warn: Warn) -> Iterator[str]:
    """Yield the names of families that need what only pods have: folders, code, keys or the hub."""
    for application in config.pools:
        if any(each.stage_config.weights for each in application.deployments):
            yield application.args.name
    for name, written in config.served_args.items():
        args = config.families[name]
        has_own_file = "/" in (args.flow_estimator or "")
        has_own_code = ":" in (args.watermark or "")
        if absent := uninstalled_plugins(written):
            warn(f"the stages of {args.name} are not checked: plugin {absent[0]} is not installed here; the image must have it")
            yield args.name
        elif local_paths(written) or written.get("url") or has_own_file or has_own_code:
            yield args.name
        elif hub_names(written):
            try:
                args.make()
            except CheckpointError as error:
                warn(f"the stages of {args.name} are not checked: {error.message}")
                yield args.name


def _forgotten_stages(
    config: ServeConfig,
    families: Sequence[Family],
    groups: Sequence[WorkerGroup],
) -> Iterator[str]:
    """Find heavy stages without a deployment, which would compute on the CPU of any pod."""
    if not any(group.resources["GPU"] for group in groups):
        return
    applications = {each.name: each for each in config.pools}
    for family in (each for each in families if each.name in applications):
        application = applications[family.name]
        placed = {each.name for each in application.deployments}
        placed.update(application.args.shared_stages or (), family.missing_weights)
        for stage in stages_of(family):
            if stage not in placed and needs_gpu(family, stage):
                problem = f"{family.name}.{stage} has no deployment, and so no GPU and no pool"
                yield f"{problem}; add one, or let `aiprod k8s init` plan for this model"


def _unmounted(config: ServeConfig, groups: Sequence[WorkerGroup]) -> Iterator[str]:
    """Name the paths that are on no volume. An operator's own image may have them."""
    mounted = {mount["mountPath"] for group in groups for mount in _mounts(group)} - {"/tmp"}
    for args in config.served_args.values():
        for arg, path in local_paths(args).items():
            if not any(PurePosixPath(path).is_relative_to(each) for each in mounted):
                problem = f"{args['name']}.args.{arg} is {path}, which is on no volume of the pods"
                yield f"{problem}; unless the image has it, see `models` in pools.yaml"


def _mounts(group: WorkerGroup) -> list[Object]:
    return group.container.get("volumeMounts", [])


def _names(groups: Sequence[WorkerGroup]) -> str:
    return ", ".join(group.name for group in groups)


def _amounts(resources: Mapping[str, float]) -> str:
    return " and ".join(f"{amount:g} {RESOURCE_NOUNS[name]}" for name, amount in resources.items())
