"""Turn a planned layout into the applications of a Ray Serve config, for one machine or for a cluster.

Ray puts a fractional GPU request on the fullest GPU that can take it. So fractions alone cannot say which stages
share a GPU, and the config says it in other ways:

- In a cluster, each node has one GPU, and runs at most one replica of each deployment.
- On one machine, a deployment lists its GPUs in an environment variable (`deployments/replica/gpu/choice.py`).
- Ray chooses the GPUs of a multi-GPU replica, and reserves them whole. So a stage that shares those GPUs requests
  no GPU from Ray, and lists them in that variable.
"""

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any

from aiprod.capacity.layouts.layout import MAX_THREADS, Deployment, Layout
from aiprod.capacity.layouts.sizes import equal_fraction
from aiprod.capacity.pools import POOL_LABEL
from aiprod_components.stage_table import SAMPLING_STAGES, pool_of
from deployments.config.autoscaling import POLICY
from deployments.config.defaults import DEFAULTS, FAMILY, FAMILY_BUILDER, MAX_BATCH_SIZE, SHARED, SHARED_BUILDER, default_options
from deployments.config.placement import ONE_NODE
from deployments.replica.gpu.choice import GPUS_VARIABLE, KEEP_VISIBLE_VARIABLE, VAE_MEMORY_VARIABLE

Options = dict[str, Any]  # a part of a Serve config, such as an application or a deployment

REPLICA_CPUS = 0.02  # `num_cpus` of a replica; Ray does not enforce it, and a small value lets the replica start on any node
# If replicas share a GPU, one of them requests this fraction, so that Ray does not consider an occupied GPU to be free.
MAIN_REPLICA_NUM_GPUS = 0.9
# The fewest ranks that a multi-GPU replica may give to one video. With 1, each GPU needs the memory for a whole video.
MIN_RANKS = 1
# The autoscaler aims to finish all pending work in this time. It is long, because a new replica needs a node and its weights.
HORIZON_SECONDS = 300
START_SECONDS = 60  # assumed start time of a replica, before loading its weights
READ_BYTES_PER_SECOND = 250e6  # assumed for weights on a network volume
SCALING_DELAYS = {"upscale_delay_s": 10, "downscale_delay_s": 600}  # Serve's delays before it follows the autoscaler
NO_SCALING_DELAYS = dict.fromkeys(SCALING_DELAYS, 0)


def cpu_application(args: Mapping[str, Any], stages: Sequence[str], *, threads: int) -> Options:
    """Return a family's application with one replica of each stage, and no GPU. `args` are the family's args."""
    deployments = [{"name": stage, "num_replicas": 1, **_on_cpu(threads)} for stage in stages]
    root = _root(None)  # the application's root deployment; None lets it run in any pool
    return _application(args["name"], FAMILY_BUILDER, args, [*deployments, root])


def machine_applications(layout: Layout, gpus: Sequence[int], *, threads: int) -> list[Options]:
    """Return the applications for one machine, with fixed replica counts.

    `gpus[i]` is the machine's index of the layout's GPU number i.
    """
    placed = [each for each in layout.deployments if each.replicas_by_node_pool and not each.is_on_cpu]  # the deployments that run on a GPU
    no_gpu_is_shared = all(each.num_gpus == 1 for each in placed)
    uses_all_gpus_of_one_kind = len(layout.pools) == 1 and layout.pools[0].max_gpus == len(gpus)
    # All deployments on GPUs must list their GPUs, unless Ray may choose. Ray chooses if there is only one GPU, if the GPUs
    # are interchangeable and not shared, or if the layout has multi-GPU replicas.
    must_list_gpus = len(gpus) > 1 and not (no_gpu_is_shared and uses_all_gpus_of_one_kind) and not layout.has_rank_groups
    fractions = _requested_fractions(placed) if must_list_gpus else {}
    options: dict[str, Options] = {}
    for each in layout.deployments:
        own = _options(each, layout, threads=threads, is_single=each.replica_count == 1)
        if each.name in fractions:
            own["ray_actor_options"]["num_gpus"] = fractions[each.name]
        # A deployment that borrows the GPUs of a multi-GPU replica always lists them.
        if each.name in fractions or each.borrowed_gpu_indices:
            _list_gpus_in_environment(own, [gpus[number] for number in each.gpu_indices])
        options[each.name] = {"num_replicas": each.replica_count or 1, **own}
    return _unshared(_applications(layout, options, cpu_pool=None))


def _list_gpus_in_environment(options: Options, numbers: Sequence[int]) -> None:
    _variables(options).update({GPUS_VARIABLE: ",".join(map(str, numbers)), KEEP_VISIBLE_VARIABLE: "1"})


def _requested_fractions(placed: Sequence[Deployment]) -> dict[str, float]:
    """Return GPU fractions that Ray can grant in any order, and that leave it no occupied GPU to give away.

    One replica for each GPU requests nearly a whole GPU. All other replicas together fit into the remainder of one.
    """
    sharing = sorted((each for each in placed if each.num_gpus < 1), key=lambda each: -each.replica_count)
    left = len({gpu for each in sharing for gpu in each.gpu_indices})
    replicas = sum(each.replica_count for each in sharing)
    fractions = {each.name: each.num_gpus for each in placed}
    for each in sharing:
        if each.replica_count <= left:
            left -= each.replica_count
            fractions[each.name] = MAIN_REPLICA_NUM_GPUS
        else:
            fractions[each.name] = equal_fraction(replicas, of=1 - MAIN_REPLICA_NUM_GPUS)
    return fractions


def cluster_applications(
    layout: Layout,
    *,
    cpu_pool: str | None = None,
    scales: bool = True,
) -> list[Options]:
    """Return applications for nodes that are labelled as the layout's pools.

    With `scales`, and unless the layout is fixed, replicas follow the work, and the GPUs of a pool move between its models.
    What the layout gives no pool runs in `cpu_pool`, or anywhere.
    """
    scales = scales and not layout.has_fixed_replicas
    exchanged = _exchanged_gpus(layout)
    options: dict[str, Options] = {}
    for each in layout.deployments:
        cpus = [pool.cpus or 1 for pool in layout.pools if pool.name in each.replicas_by_node_pool]
        threads = min(*cpus, MAX_THREADS) if cpus else 1
        own = _options(each, layout, threads=threads, is_single=not scales and each.replica_count == 1)
        selector = _selector(list(each.replicas_by_node_pool) or [cpu_pool])
        if each.ranks_per_replica > 1:
            own["placement_group_bundle_label_selector"] = list(selector.values())
        else:
            own["ray_actor_options"] |= selector
        if each.borrowed_gpu_indices:
            _list_gpus_in_environment(own, each.borrowed_gpu_indices)
            own["max_replicas_per_node"] = len(each.borrowed_gpu_indices)
        elif 0 < each.num_gpus < 1:
            own["max_replicas_per_node"] = 1
        elif each.is_on_cpu:
            own["max_replicas_per_node"] = _per_node(each, layout)
        if scales:
            keeps_idle_gpus = not exchanged.keys().isdisjoint(each.replicas_by_node_pool)
            options[each.name] = {"autoscaling_config": _scaling(each, layout, keeps_idle_gpus=keeps_idle_gpus), **own}
        else:
            options[each.name] = {"num_replicas": each.replica_count or 1, **own}
    applications = _applications(layout, options, cpu_pool=cpu_pool)
    if scales:
        arguments: Options = {"horizon_seconds": HORIZON_SECONDS}
        if exchanged:
            arguments["cards"] = list({str(each): each for each in exchanged.values()}.values())
        for application in applications:
            application["autoscaling_policy"] = {"policy_function": POLICY, "policy_kwargs": arguments}
    return _unshared(applications)


def _exchanged_gpus(layout: Layout) -> dict[str, Options]:
    """Return the autoscaling policy's `cards` option for each pool whose GPUs move between models. Pools may have the same."""
    exchanged: dict[str, Options] = {}
    for pool in layout.pools:
        swapping = [each for each in layout.deployments if each.swaps_gpus and pool.name in each.replicas_by_node_pool]
        if len({each.stage_ids[0].family for each in swapping}) > 1:
            names = [".".join(_served_as(each, layout)) for each in swapping]
            count = sum(each.max_gpus for each in layout.pools if each.name in swapping[0].replicas_by_node_pool)
            reading = max(each.weight_bytes for each in swapping) / READ_BYTES_PER_SECOND
            exchanged[pool.name] = {
                "count": count,
                "start_seconds": START_SECONDS + round(reading),
                "deployments": dict.fromkeys(names, 1),
            }
    return exchanged


def _nodes_of(deployment: Deployment, layout: Layout) -> int:
    return sum(pool.max for pool in layout.pools if pool.name in deployment.replicas_by_node_pool)


def _per_node(deployment: Deployment, layout: Layout) -> int:
    """Return how many replicas of a stage without a GPU each node has RAM and cores for."""
    return math.ceil(deployment.replica_count / _nodes_of(deployment, layout))


def _scaling(deployment: Deployment, layout: Layout, *, keeps_idle_gpus: bool) -> Options:
    """Return the `autoscaling_config`. With `keeps_idle_gpus`, its pool keeps all GPUs, also without work.

    Each deployment starts with one replica at most. KubeRay serves nobody until all first replicas run.
    """
    count = deployment.replica_count
    gpus = sum(pool.max_gpus for pool in layout.pools if pool.name in deployment.replicas_by_node_pool)
    if keeps_idle_gpus and deployment.swaps_gpus:
        return {"min_replicas": 1, "max_replicas": gpus, **NO_SCALING_DELAYS}
    maximum = count if deployment.swaps_gpus else max(gpus, 1)
    if deployment.is_on_cpu:
        maximum = _per_node(deployment, layout) * _nodes_of(deployment, layout)
    if not deployment.utilization:  # it starts with its first call
        return {"min_replicas": 0, "initial_replicas": 0, "max_replicas": maximum, **SCALING_DELAYS}
    return {"min_replicas": 1, "max_replicas": maximum, **SCALING_DELAYS}


def _options(deployment: Deployment, layout: Layout, *, threads: int, is_single: bool) -> Options:
    """Return the options that a deployment has on a machine and in a cluster."""
    options = _on_cpu(threads)
    if not deployment.replicas_by_node_pool:
        return options
    if not deployment.is_on_cpu:
        options["ray_actor_options"]["num_gpus"] = 1 if deployment.num_gpus == 1 else deployment.num_gpus
    if deployment.ranks_per_replica > 1:
        options["placement_group_bundles"] = [{"CPU": REPLICA_CPUS, "GPU": 1}] * deployment.ranks_per_replica
        options["placement_group_strategy"] = ONE_NODE
    if deployment.ranks_per_replica > 1 and not deployment.is_shared:
        options["user_config"]["min_ranks"] = MIN_RANKS
    if deployment.vae_budget_bytes is not None:
        _variables(options)[VAE_MEMORY_VARIABLE] = f"{deployment.vae_budget_bytes / 1e9:.3f}"
    if deployment.max_batch_size is not None and deployment.max_batch_size < MAX_BATCH_SIZE:
        options["user_config"]["batch"] = deployment.max_batch_size
    defaults = default_options(_served_as(deployment, layout)[1])
    accepted = accepted_calls(deployment, layout, is_single=is_single)
    if accepted != defaults["max_ongoing_requests"]:
        options["max_ongoing_requests"] = accepted
    waiting = layout.job_slots * len({stage_id.family for stage_id in deployment.stage_ids})
    if waiting > defaults["max_queued_requests"]:
        options["max_queued_requests"] = waiting
    return options


def accepted_calls(deployment: Deployment, layout: Layout, *, is_single: bool) -> int:
    """Return `max_ongoing_requests`.

    A single replica takes the calls of all jobs, to order and batch them. Several take few, since an
    accepted call cannot move to another one that becomes free.
    """
    if deployment.is_shared:
        has_rounds = len({stage_id.family for stage_id in deployment.stage_ids}) > 1
        return DEFAULTS[SHARED]["max_ongoing_requests"] if is_single or has_rounds else MAX_BATCH_SIZE
    stage = deployment.stage_ids[0].stage
    if is_single and stage in SAMPLING_STAGES:
        return layout.job_slots
    return pool_of(stage).max_ongoing + deployment.ranks_per_replica - 1


def _served_as(deployment: Deployment, layout: Layout) -> tuple[str, str]:
    """Return the names of the application and of the deployment in the config."""
    family, stage = deployment.stage_ids[0]
    if layout.form == "shared":
        return deployment.name, SHARED
    return (f"{family}-{stage}", SHARED) if len(deployment.stage_ids) > 1 else (family, stage)


def _applications(layout: Layout, options: Mapping[str, Options], *, cpu_pool: str | None) -> list[Options]:
    args = {each["name"]: dict(each) for each in layout.family_args}
    own: dict[str, list[Options]] = {name: [] for name in args}
    elsewhere: dict[str, list[str]] = {name: [] for name in args}
    shared: list[Options] = []
    for each in layout.deployments:
        application, name = _served_as(each, layout)
        deployment = {"name": name, **options[each.name]}
        if name != SHARED:
            own[application].append(deployment)
            continue
        families = dict.fromkeys(stage_id.family for stage_id in each.stage_ids)
        process: Options = {"families": [args[family] for family in families]}
        if layout.form == "pools":
            process["stages"] = list(dict.fromkeys(stage_id.stage for stage_id in each.stage_ids))
        shared.append(_application(application, SHARED_BUILDER, process, [deployment]))
        for stage_id in each.stage_ids:
            elsewhere[stage_id.family].append(stage_id.stage)
    pooled: list[Options] = []
    for name in filter(own.get, args):
        given = args[name] | ({"shared_stages": elsewhere[name]} if elsewhere[name] else {})
        pooled.append(_application(name, FAMILY_BUILDER, given, [*own[name], _root(cpu_pool)]))
    return pooled + shared


def _application(name: str, builder: str, args: Mapping[str, Any], deployments: list[Options]) -> Options:
    return {
        "name": name,
        "route_prefix": None,
        "import_path": builder,
        "args": dict(args),
        "deployments": deployments,
    }


def _root(pool: str | None) -> Options:
    """Return the root deployment that Serve needs in each application. It does no work, so it starts without a process."""
    scaling = {"min_replicas": 0, "initial_replicas": 0, "max_replicas": 1, "target_ongoing_requests": 64}
    root: Options = {"name": FAMILY, "autoscaling_config": scaling}
    if pool is not None:
        root["ray_actor_options"] = {"num_cpus": REPLICA_CPUS, **_selector([pool])}
    return root


def _selector(pools: Sequence[str | None]) -> Options:
    if not (names := [name for name in pools if name]):
        return {}
    return {"label_selector": {POOL_LABEL: names[0] if len(names) == 1 else f"in({','.join(names)})"}}


def _on_cpu(threads: int) -> Options:
    return {"user_config": {"threads": threads}, "ray_actor_options": {"num_cpus": REPLICA_CPUS}}


def _variables(options: Options) -> dict[str, str]:
    return options["ray_actor_options"].setdefault("runtime_env", {"env_vars": {}})["env_vars"]


def _unshared(applications: list[Options]) -> list[Options]:
    """Return a deep copy in which no object occurs twice, so that YAML writes no anchors."""
    return json.loads(json.dumps(applications))
