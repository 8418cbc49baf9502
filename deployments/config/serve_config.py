"""Read serve_config.yaml and find its mistakes before anything starts.

Ray Serve ignores misspelt options. If values do not fit together, it fails late or not at all.
Each check here yields a `Mistake` for each problem. The message begins with the option's path, such as
`miniature.denoiser.num_replicas`, and then names the wrong value and the fix.

Each application in the file has an `import_path`, which names a function in `deployments/graph.py`. That function is
the application's "builder", and receives the application's `args`.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from pydantic import BaseModel
from ray.serve.config import AutoscalingConfig, AutoscalingPolicy
from ray.serve.schema import (
    DeploymentSchema,
    HTTPOptionsSchema,
    RayActorOptionsSchema,
    ServeApplicationSchema,
    ServeDeploySchema,
    gRPCOptionsSchema,
)

from aiprod_components.calls import Sample, SampleRest
from aiprod_components.errors import AiprodError, ConfigError, shown
from aiprod_components.families.base import VIDEO_REWARD_FILES, Family
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.files.config_files import YamlFile, read_yaml
from aiprod_components.files.written_values import correct_typos, describe_validation_error, meant_or_all, named
from aiprod_components.hub.repositories import is_named
from aiprod_components.plugins import stages_added_by
from aiprod_components.stage_table import STAGES
from aiprod_components.stages import stages_of
from deployments.addresses import LOOPBACK, is_local_host
from deployments.config.defaults import (
    API,
    API_BUILDER,
    DISPATCHER,
    FAMILY,
    FAMILY_BUILDER,
    INGRESS,
    MODERATOR,
    SHARED,
    SHARED_BUILDER,
    is_stage,
)
from deployments.config.gpus import gpus_errors
from deployments.config.mistakes import Mistake, mistake, mistake_in
from deployments.config.placement import placement_errors
from deployments.config.policies import policy_errors, slot_errors
from deployments.config.settings import ApiArgs, DispatcherConfig, FamilyArgs, NoConfig, SharedArgs, SharedConfig, StageConfig
from deployments.config.shared import coverage_errors, group_errors, shared_errors
from deployments.config.view import Application, Deployment, ServeConfig, name_of

PRETRAINED_FILES = ("config.json",)  # every `transformers` model has this file; the names of its other files vary

# Maps each builder to a pair: the schema of the application's `args`, and the schemas of `user_config` by deployment name.
BUILDERS: dict[str, tuple[type[BaseModel], dict[str, type[BaseModel]]]] = {
    FAMILY_BUILDER: (FamilyArgs, {FAMILY: NoConfig, **dict.fromkeys(STAGES, StageConfig)}),
    SHARED_BUILDER: (SharedArgs, {SHARED: SharedConfig}),
    API_BUILDER: (ApiArgs, {INGRESS: NoConfig, DISPATCHER: DispatcherConfig, MODERATOR: NoConfig}),
}
# The sections of a deployment in which Serve ignores unknown keys, each with the schema to check them against.
SECTION_SCHEMAS: dict[str, type[BaseModel]] = {"ray_actor_options": RayActorOptionsSchema, "autoscaling_config": AutoscalingConfig}


class _Replicas(BaseModel):
    """Parses `num_replicas`, to correct a number in quotes, such as "2". This is the only number that Serve refuses in quotes."""

    num_replicas: int | Literal["auto"] | None = None


def check_config(path: str | Path) -> dict[str, Any]:
    """Check a config file, and return its content. Raises ConfigError with all its mistakes."""
    return dict(read_config(path)[0].content)


def read_config(
    path: str | Path,
    *,
    elsewhere: Container[str] = (),
    in_cluster: bool = False,
) -> tuple[ServeConfig, tuple[Family, ...]]:
    """Check a config file, and return the config and its model families. Raises ConfigError with all its mistakes.

    `elsewhere` names the families whose weights are on other machines. They cannot be built here, and are left out.
    Set `in_cluster` for a config that runs on Kubernetes. Such a config may leave API keys off. It may also list
    applications that are not AIPROD's, which are ignored.
    """
    file, config = _read(path, in_cluster=in_cluster)
    built = {name: _build(args) for name, args in config.families.items() if name not in elsewhere}
    # On a single machine, a server that other machines can reach must require API keys.
    exposure = () if in_cluster else _exposure_errors(config, host=config.proxies.http_options.host or LOOPBACK)
    _raise_if_errors(file, [*_family_errors(config, built), *exposure])
    return config, tuple(family for family in built.values() if isinstance(family, Family))


def load_config(path: str | Path, *, in_cluster: bool = False) -> ServeConfig:
    """Return the config with its options checked, but not the folders that it names. Raises ConfigError like `check_config`."""
    return _read(path, in_cluster=in_cluster)[1]


def _is_foreign(application: Mapping[str, Any]) -> bool:
    """Return whether an application is the operator's own, not AIPROD's. A misspelt builder in our module still counts as ours."""
    return not application["import_path"].startswith(API_BUILDER.partition(":")[0])


def _read(path: str | Path, *, in_cluster: bool) -> tuple[YamlFile, ServeConfig]:
    file = read_yaml(path, error_type=ConfigError)
    if not isinstance(file.content, dict):
        raise ConfigError(f"{path} is not a Ray Serve config: it has no `applications:`; start from a copy of serve_config.yaml")
    _raise_if_errors(file, list(_replica_errors(file.content)))
    _raise_if_errors(
        file,
        [
            Mistake(*describe_validation_error(file.content, error, ServeDeploySchema))
            for error in correct_typos(file.content, ServeDeploySchema)
        ],
    )
    if in_cluster:
        ours = [each for each in file.content["applications"] if not _is_foreign(each)]
        file.content["applications"] = ours
    _raise_if_errors(file, list(_option_errors(file.content)))
    config = ServeConfig(file.content)
    _raise_if_errors(file, list(gpus_errors(config)))
    return file, config


def _replica_errors(config: Mapping[str, Any]) -> Iterator[Mistake]:
    """Correct each `num_replicas` that is a text and means one thing, and describe the others."""
    for application in _mappings(config.get("applications")):
        for deployment in _mappings(application.get("deployments")):
            written = deployment.get("num_replicas")
            if isinstance(written, str) and correct_typos(deployment, _Replicas, strict=True):
                at = f"{name_of(application)}.{deployment.get('name')}.num_replicas"
                yield mistake(at, f"is the text {shown(written)}; write a whole number, or auto")


def _mappings(listed: Any) -> list[dict[str, Any]]:
    """Return the mappings of a list that Serve's schema has not checked yet."""
    return [each for each in listed if isinstance(each, dict)] if isinstance(listed, list) else []


def _raise_if_errors(file: YamlFile, errors: Sequence[Mistake]) -> None:
    """Raise ConfigError if there are errors, with the line of each. One that is repeated in other places is said once."""
    found: dict[str, tuple[str, set[int]]] = {}
    for option, message in errors:
        place = _split_path(option, file.content)
        alike = message.removeprefix(".".join(place if place[-1].isdigit() else place[:-1]))
        _, lines = found.setdefault(alike, (message, set()))
        lines.add(file.line_of(place))
    if found:
        said = [f"line{'s' if len(lines) > 1 else ''} {', '.join(map(str, sorted(lines)))}: {error}" for error, lines in found.values()]
        raise ConfigError(f"{file.path}: {'; '.join(said)}")


def _split_path(option: str, config: Mapping[str, Any]) -> list[str]:
    """Return the parts of an option's path. An application's name, such as `wan2.2-5b`, is one part."""
    names = (str(name_of(application)) for application in _mappings(config.get("applications")))
    name = max((name for name in names if option.startswith(f"{name}.")), key=len, default=None)
    return option.split(".") if name is None else [name, *option.removeprefix(f"{name}.").split(".")]


def applications_of(builder: str, config: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the applications of a builder as they are written, for a caller that changes them."""
    return [application for application in config["applications"] if application["import_path"] == builder]


def with_api_args(config: Mapping[str, Any], args: Mapping[str, Any]) -> dict[str, Any]:
    """Return the config with these args of its API in place of its own. Raises ConfigError if they are invalid."""
    (api,) = applications_of(API_BUILDER, config)
    changed = {**api["args"], **args}
    if errors := list(_invalid_fields(changed, ApiArgs, at="api.args")):
        raise ConfigError("; ".join(error.message for error in errors))
    return {**config, "applications": [{**each, "args": changed} if each is api else each for each in config["applications"]]}


def check_exposure(config: ServeConfig, *, host: str) -> None:
    """Raise ConfigError if an API without keys would listen on this address and be reachable from other machines."""
    if errors := list(_exposure_errors(config, host=host)):
        raise ConfigError("; ".join(error.message for error in errors))


def _option_errors(config: dict[str, Any]) -> Iterator[Mistake]:
    yield from _unknown_keys(config, ServeDeploySchema, at="config")
    yield from _unknown_keys(config.get("http_options") or {}, HTTPOptionsSchema, at="http_options")
    yield from _unknown_keys(config.get("grpc_options") or {}, gRPCOptionsSchema, at="grpc_options")
    for application in config["applications"]:
        yield from _application_errors(application)


def _application_errors(application: dict[str, Any]) -> Iterator[Mistake]:
    name = name_of(application)
    yield from _unknown_keys(application, ServeApplicationSchema, at=name)
    if application["import_path"] not in BUILDERS:
        yield mistake(f"{name}.import_path", f"is {application['import_path']!r}; the builders are {', '.join(BUILDERS)}")
        return
    args, deployments = BUILDERS[application["import_path"]]
    yield from _invalid_fields(application.get("args") or {}, args, at=f"{name}.args")
    plugin_stages = _plugin_stages(application)
    deployments = deployments | dict.fromkeys(plugin_stages, StageConfig)
    yield from _unknown_keys(application.get("autoscaling_policy") or {}, AutoscalingPolicy, at=f"{name}.autoscaling_policy")
    is_readable = True
    for deployment in application.get("deployments") or []:
        at = f"{name}.{deployment['name']}"
        if deployment["name"] not in deployments:
            is_readable = False
            yield mistake(at, f"is not a deployment; {meant_or_all(deployment['name'], deployments, others='the deployments are')}")
            continue
        if deployment["name"] == MODERATOR and not (application.get("args") or {}).get("moderation"):
            yield mistake(at, "has nothing to check; set moderation in the application's args, or remove the deployment")
        yield from _unknown_keys(deployment, DeploymentSchema, at=at)
        for block, schema in SECTION_SCHEMAS.items():
            yield from _unknown_keys(deployment.get(block) or {}, schema, at=f"{at}.{block}")
        yield from _invalid_fields(deployment.get("user_config") or {}, deployments[deployment["name"]], at=f"{at}.user_config")
        if errors := correct_typos(deployment, Deployment):
            is_readable = False
            yield from (Mistake(*describe_validation_error(deployment, error, Deployment, at=at)) for error in errors)
        else:
            yield from placement_errors(Deployment.of(deployment, application=name))
    if is_readable:
        yield from policy_errors(application, at=name, stages=(*STAGES, *plugin_stages, SHARED))


def _plugin_stages(application: Mapping[str, Any]) -> Sequence[str]:
    """Return the deployments that plugins add to a family's application.

    If a plugin cannot be loaded, any other deployment may be its stage. Building the family reports the plugin.
    """
    if application["import_path"] != FAMILY_BUILDER:
        return ()
    added = stages_added_by((application.get("args") or {}).get("plugins"))
    listed = [deployment["name"] for deployment in application.get("deployments") or []]
    return list(filter(is_stage, listed)) if added is None else added


def _build(args: FamilyArgs) -> Family | AiprodError:
    """Build a family, or return the error."""
    try:
        family = args.make()
        if family.watermark is not None:
            from aiprod_components.watermarks import make_watermark  # loads torch

            make_watermark(family.watermark)
    except AiprodError as error:
        return error
    return family


def _family_errors(config: ServeConfig, built: Mapping[str, Family | AiprodError]) -> Iterator[Mistake]:
    """Check that families can be built, and that the API will find them: in shared processes, or in an application of the family's name."""
    for application in config.pools:
        name = application.name
        family = built.get(name)
        if isinstance(family, AiprodError):
            yield mistake_in(f"{name}.args", family.message)
        elif family is not None:
            if family.name != name:
                yield mistake(f"{name}.args.name", f"is {family.name!r}; give the application the family's name")
            yield from _folder_errors(family, at=f"{name}.args")
            yield from _stage_errors(application, family)
            if not any(map(_is_denoiser_with_ranks, application.deployments)) and (error := family.unshared_error):
                yield Mistake(f"{name}.args.parallel", f"{name}.args.{error}, or give the denoiser placement_group_bundles")
        yield from slot_errors(application, slots=config.total_slots)
    yield from _sharing_errors(config, built)
    if [api.route_prefix for api in config.apis] != ["/"]:
        yield Mistake("", f"exactly one application must have import_path {API_BUILDER}, with route_prefix /")
    for api in config.apis:
        if api.name != API:
            yield mistake(f"{api.name}.name", f"must be {API!r}: stages look for the dispatcher there")
        for offered, written in zip(api.args.families, api.written_args["families"], strict=True):
            own = config.served_args.get(offered.name)
            if own is None or not _is_same_family(offered, config.families[offered.name], built.get(offered.name)):
                there = "no application here has these args" if own is None else f"application {offered.name} has {own}; write the same"
                yield mistake(f"{api.name}.args.families", f"has {written}, but {there}")


def _is_same_family(
    args: FamilyArgs,
    own: FamilyArgs,
    built: Family | AiprodError | None,
) -> bool:
    """Return whether `args` mean the family that was `built` from `own`. A failed build is reported elsewhere."""
    if dict(args, shared_stages=None) == dict(own, shared_stages=None):
        return True
    # Other args can mean the same family, as when one side writes a default out.
    return isinstance(built, AiprodError) or (built is not None and _build(args) == built)


def _is_denoiser_with_ranks(deployment: Deployment) -> bool:
    return deployment.name in (Sample.stage, SampleRest.stage) and deployment.ranks > 1


def _sharing_errors(config: ServeConfig, built: Mapping[str, Family | AiprodError]) -> Iterator[Mistake]:
    """Check the shared processes and their families."""
    for application in config.shared:
        yield from shared_errors(application)
        yield from slot_errors(application, slots=config.total_slots * len(application.args.families))
        process = application.deployment(SHARED)
        for number, args in enumerate(application.args.families):
            at = f"{application.name}.args.families.{number}"
            family = built.get(args.name)
            if isinstance(family, AiprodError):
                yield mistake_in(at, family.message)
            elif not _is_same_family(args, config.families[args.name], family):
                written = application.written_args["families"][number]
                other = config.served_args[args.name]
                yield mistake(at, f"is {written}, but elsewhere {args.name} has {other}; write the same, or choose another name")
            elif family is not None:
                yield from _folder_errors(family, at=at)
                stages = application.args.stages_of(family)
                if process.ranks > 1:
                    yield from group_errors(family, stages, at=process.qualified_name)
                elif Sample.stage in stages and (error := family.unshared_error):
                    yield Mistake(f"{at}.parallel", f"{at}.{error}")
                for stage in stages:
                    if process.max_replicas > 1 and (error := family.replicas_error(stage)):
                        yield mistake(process.qualified_name, f"may have several replicas, and {error}; set num_replicas: 1")
    shared = {each.name: each.args for each in config.shared}
    pooled = {each.name: each.args for each in config.pools}
    for name, family in built.items():
        if isinstance(family, Family):
            yield from coverage_errors(family, shared, pooled.get(name))


def _exposure_errors(config: ServeConfig, *, host: str) -> Iterator[Mistake]:
    for api in config.apis:
        if not is_local_host(host) and not api.args.keys:
            yield mistake("http_options.host", f"is {host} while {api.name}.args.keys is off; set keys: true (--keys), or host 127.0.0.1")


def _folder_errors(family: Family, *, at: str) -> Iterator[Mistake]:
    """Check the folders of a family; `at` is the path of its args."""
    for argument, folder, files, content in (
        ("prompt_enhancer", family.prompt_enhancer, PRETRAINED_FILES, "a language model, as `hf download` fetches it"),
        ("pose_estimator", family.pose_estimator, PRETRAINED_FILES, "a ViTPose model, as `hf download` fetches it"),
        ("depth_estimator", family.depth_estimator, PRETRAINED_FILES, "a depth estimation model, as `hf download` fetches it"),
        ("reward", family.reward, VIDEO_REWARD_FILES, "VideoReward, as docs/videos/judging.md describes it"),
        ("loras", family.lora_folder, (), "LoRAs"),
    ):
        if folder is None:
            continue
        option = f"{at}.{argument}"
        given = f"is {str(folder)!r}"
        if not folder.is_dir():
            yield mistake(option, f"{given}, which is not a folder; name one with {content}")
        elif missing := [pattern for pattern in files if not any(folder.glob(pattern))]:
            yield mistake(option, f"{given}, which lacks {', '.join(missing)}; name a folder with {content}")
    needed = [family.networks_of(stage)[:1] for stage in stages_of(family) if stage not in family.missing_weights]
    if lacking := dict.fromkeys(network for networks in needed for network in networks if not family.has(network)):
        yield mistake(f"{at}.weights", f"is {str(family.weights)!r}, which lacks {', '.join(lacking)}; name a folder that has them")


def _stage_errors(application: Application[FamilyArgs], family: Family) -> Iterator[Mistake]:
    """Check the options that depend on what a family's stages are."""
    for deployment in application.deployments:
        stage = deployment.name
        at = deployment.qualified_name
        if stage in STAGES and stage not in stages_of(family):
            way_out = "set split: true" if stage == SampleRest.stage else f"name a folder as {stage}"
            yield mistake(at, f"has no weights to run; {way_out} in the application's args, or remove the deployment")
        elif stage in (application.args.shared_stages or ()):
            yield mistake(at, "is among args.shared_stages; move its options to the shared pool, and remove it")
        elif (weights := deployment.stage_config.weights) is not None and not is_named(weights):
            try:
                with_weights(family, stage, Path(weights))
            except AiprodError as error:
                yield mistake_in(f"{at}.user_config.weights", error.message)
        if deployment.scaling.min_replicas == 0 and (fault := _damage(family, stage)):
            yield mistake_in(at, fault)
        if stage != "text_encoder" and deployment.stage_config.prompts:
            yield mistake_in(f"{at}.user_config.prompts", "this stage encodes no prompts; move them to text_encoder")
        if deployment.ranks > 1 and (fault := family.sharing_error(stage)):
            yield mistake_in(at, fault)
        if deployment.max_replicas > 1 and (fault := family.replicas_error(stage)):
            yield mistake(at, f"may have several replicas, and {fault}; set num_replicas: 1")


def _damage(family: Family, stage: str) -> str | None:
    """Say what is wrong with the files of a stage that may start only with its first call, by their headers."""
    try:
        for network in filter(family.has, family.networks_of(stage)):
            family.describe(network, family.folder_of(network))
    except AiprodError as error:
        return error.message
    return None


def _unknown_keys(record: dict[str, Any], schema: type[BaseModel], *, at: str) -> Iterator[Mistake]:
    """Describe the keys that are no options. One that is an option in another spelling, such as `Num_Replicas`, is corrected."""
    for key in list(record):
        if key in schema.model_fields:
            continue
        if (meant := named(key, schema.model_fields)) is not None and meant not in record:
            record[meant] = record.pop(key)
        else:
            yield mistake(f"{at}.{key}", f"is not an option; {meant_or_all(key, schema.model_fields, others='the options are')}")


def _invalid_fields(record: Mapping[str, Any], model: type[BaseModel], *, at: str) -> Iterator[Mistake]:
    for error in correct_typos(record, model, strict=True):
        yield Mistake(*describe_validation_error(record, error, model, at=at))
