"""Read a serve config for the capacity planner, and write the replica counts that the planner chose into a copy of it.

The planner needs the config's families and job slots. A slot is a dispatcher's capacity for one running job.
"""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

from aiprod.capacity.pools import POOL_LABEL, Pools
from aiprod.capacity.simulation.model import UNLIMITED
from aiprod.capacity.simulation.scenario import FamilyAndStage, ReplicaLimits
from aiprod_components.architectures import family_without_weights
from aiprod_components.errors import CheckpointError, ConfigError, InvalidRequestError, UnknownModelError
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.files.user_files import write_editable
from aiprod_components.hub.repositories import is_named
from deployments.config.defaults import DISPATCHER, with_defaults
from deployments.config.plugins import plugin_paths, unchecked_plugins
from deployments.config.serve_config import API_BUILDER, FAMILY_BUILDER, applications_of, load_config
from deployments.config.settings import FamilyArgs
from deployments.config.view import ServeConfig
from deployments.replica.gpu import choice

MAX_SLOTS = 1000  # max slots of one dispatcher; if more slots are needed, dispatchers are added
SLOT_MARGIN = 1.25  # safety factor on the number of slots that were in use in the planner's simulation


@dataclass(frozen=True)
class ServedConfig:
    """Holds a serve config, with the model families that it serves."""

    config: ServeConfig
    families: Mapping[str, Family]
    # For each family whose files are not all on this machine: a note for the user on how the planner did without them.
    missing_file_notes: Mapping[str, str]
    job_slots: int  # max jobs of one family that all dispatchers together run at once; UNLIMITED if the dispatchers autoscale

    @property
    def limits(self) -> dict[FamilyAndStage, ReplicaLimits]:
        """The configured limits on concurrent calls and batch size, by family and stage."""
        return {
            (application.args.name, each.name): ReplicaLimits(each.max_ongoing_requests, each.stage_config.batch)
            for application in self.config.pools  # the applications in which each stage has its own deployment
            for each in application.deployments
        }

    @property
    def shared_families(self) -> set[str]:
        """The families whose stages are in shared processes."""
        return {args.name for each in self.config.shared for args in each.args.families}


@dataclass(frozen=True)
class PlannedSizes:
    """Holds the planner's results that go into a serve config. The mappings are keyed by (family, stage)."""

    replicas: Mapping[tuple[str, str], int]
    max_call_seconds: Mapping[tuple[str, str], float]
    max_calls_per_job: Mapping[tuple[str, str], int]
    max_jobs_at_once: int


def read_served(path: Path) -> ServedConfig:
    """Read a serve config; the weights need not exist on this machine. Raises ConfigError when the config is invalid."""
    if not path.is_file():
        raise InvalidRequestError(f"config: {path} cannot be read (no such file); name a serve config", field="config")
    config = load_config(path)
    families: dict[str, Family] = {}
    absent: dict[str, str] = {}
    for args in config.families.values():
        lacking = _lacking_files(args)
        # A plugin's stages are planned by their declarations, so its files need not be here.
        of_plugins = {place: path for place, path in plugin_paths(dict(args)).items() if not path.exists()}
        family, note = _family_of(args.model_copy(update=dict.fromkeys([*lacking, "plugins"] if of_plugins else lacking)))
        families[args.name] = replace(family, plugins=unchecked_plugins(dict(args))) if of_plugins else family
        notes = [note, *(f"{file} does not exist here; planned without {arg}" for arg, file in (lacking | of_plugins).items())]
        if any(notes):
            absent[args.name] = "; ".join(filter(None, notes))
    slots = config.total_slots
    return ServedConfig(config, families, absent, UNLIMITED if math.isinf(slots) else int(slots))


def _lacking_files(args: FamilyArgs) -> dict[str, str]:
    """Return the files for `acceleration` that only the servers have, by their args."""
    files = {"magnitudes": args.magnitudes, "tiny_decoder": args.tiny_decoder}
    return {arg: file for arg, file in files.items() if file and not is_named(file) and not Path(file).exists()}


def _family_of(args: FamilyArgs) -> tuple[Family, str | None]:
    """Make the family. When its folder does not exist here, also return a note on how it is planned."""
    if args.weights is None or Path(args.weights).exists() or args.weights == RANDOM_WEIGHTS or is_named(args.weights):
        return args.make(), None
    if published := family_without_weights(args.name, hint=args.weights, options=args.model_dump()):
        return published, f"{args.weights} does not exist here; planned as {published.title}"
    try:
        return args.model_copy(update={"weights": RANDOM_WEIGHTS}).make(), f"{args.weights} does not exist here; planned without weights"
    except (CheckpointError, UnknownModelError) as error:
        raise ConfigError(f"{args.name}.args.weights is {args.weights!r}, which does not exist; name the folder of its weights") from error


def with_sizes(served: ServedConfig, sizes: PlannedSizes, pools: Pools) -> dict[str, Any]:
    """Return a copy of the config with the planned replicas, pools, slots and queues.

    Raises InvalidRequestError when a planned stage uses several GPUs per replica, or a shared process.
    """
    if shared := sorted({family for family, _ in sizes.replicas} & served.shared_families):
        raise InvalidRequestError(
            f"config: {shared[0]} is served by a shared process, and a plan sizes a pool for each stage; leave --output out, or start "
            "from a config with pools, as `aiprod fit --pools --save` writes it",
            field="config",
        )
    config = json.loads(json.dumps(served.config.content))  # in which no two deployments share a part
    keeps_slots = any(pool.cores for pool in pools.pools) and served.job_slots < UNLIMITED
    slots = served.job_slots if keeps_slots else max(math.ceil(sizes.max_jobs_at_once * SLOT_MARGIN), 2)
    for application in applications_of(FAMILY_BUILDER, config):
        for (family, stage), replicas in sizes.replicas.items():
            if family != application["args"]["name"]:
                continue
            deployment = _deployment_of(application, stage)
            if deployment.get("placement_group_bundles"):
                raise InvalidRequestError(
                    f"config: {family}.{stage} has placement_group_bundles, which a plan cannot size; leave --output out, and write the "
                    "planned num_replicas into the config by hand",
                    field="config",
                )
            waiting = slots * sizes.max_calls_per_job[family, stage]  # a job's steps may all be ready at once
            longest = 10 * math.ceil(2 * sizes.max_call_seconds[family, stage] / 10)
            for option, minimum in {"max_queued_requests": waiting, "graceful_shutdown_timeout_s": longest}.items():
                if minimum > with_defaults(deployment)[option]:
                    deployment[option] = minimum
            _size_stage(deployment, replicas, stage, pools)
        # WorkPolicy needs all stages of a family. Stages that the traffic does not use go on scaling by Serve's default.
        application.pop("autoscaling_policy", None)
    for application in applications_of(API_BUILDER, config):
        _size_dispatcher(_deployment_of(application, DISPATCHER), slots)
    return config


def with_models(
    config: Mapping[str, Any],
    applications: Sequence[Mapping[str, Any]],
    families: Sequence[Mapping[str, Any]],
    *,
    slots: int,
) -> dict[str, Any]:
    """Return a copy of the config with these applications beside its API, which offers `families`."""
    apis = json.loads(json.dumps(applications_of(API_BUILDER, config)))
    for api in apis:
        api["args"]["families"] = [dict(each) for each in families]
        dispatcher = _deployment_of(api, DISPATCHER)
        count = dispatcher.get("num_replicas")
        _size_dispatcher(dispatcher, slots, min_replicas=count if isinstance(count, int) else 1)
    return {**config, "applications": [*applications, *apis]}


def _deployment_of(application: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a deployment of an application, which gets one where it has none."""
    deployments = application.setdefault("deployments", [])
    if (found := next((each for each in deployments if each["name"] == name), None)) is None:
        deployments.append(found := dict[str, Any](name=name))
    return found


def _size_stage(deployment: dict[str, Any], replicas: int, stage: str, pools: Pools) -> None:
    pool = pools.of(stage)
    resources = pools.resources_of(stage)
    deployment.pop("autoscaling_config", None)
    deployment["num_replicas"] = replicas
    deployment["user_config"] = {**(deployment.get("user_config") or {}), "threads": resources.threads}
    deployment.pop("max_replicas_per_node", None)
    options: dict[str, Any] = {**(deployment.get("ray_actor_options") or {}), "num_cpus": resources.cpus}
    variables = (options.get("runtime_env") or {}).get("env_vars") or {}
    for name in (choice.GPUS_VARIABLE, choice.KEEP_VISIBLE_VARIABLE, choice.VAE_MEMORY_VARIABLE):  # of a layout, which these pools replace
        variables.pop(name, None)
    if resources.gpus:
        # The pool's label implies the kind of GPU.
        options.pop("accelerator_type", None)
        options |= {"num_gpus": resources.gpus, "label_selector": {**options.get("label_selector", {}), POOL_LABEL: pool.name}}
    deployment["ray_actor_options"] = options


def _size_dispatcher(dispatcher: dict[str, Any], slots: int, *, min_replicas: int = 1) -> None:
    replicas = max(math.ceil(slots / MAX_SLOTS), min_replicas)
    dispatcher.pop("autoscaling_config", None)
    dispatcher["num_replicas"] = replicas
    dispatcher["user_config"] = {**(dispatcher.get("user_config") or {}), "slots": math.ceil(slots / replicas)}


def write_config(config: Mapping[str, Any], path: Path, *, comment: str) -> None:
    head = "".join(f"# {line}\n" for line in comment.splitlines())
    write_editable(path, f"{head}\n{yaml.safe_dump(dict(config), sort_keys=False, width=140)}")
