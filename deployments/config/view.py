"""Give typed, read-only access to the applications and deployments of a serve_config.yaml.

`serve_config.py` checks a file first, and this module then provides the typed view of it. The view has only the options
that AIPROD reads. So code that writes a config must edit the raw mapping, `ServeConfig.content`, which has all options.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, NonNegativeFloat, NonNegativeInt, PositiveInt, model_validator

from deployments.config.autoscaling import PolicyArgs, is_work_policy
from deployments.config.defaults import API_BUILDER, DISPATCHER, FAMILY_BUILDER, SHARED, SHARED_BUILDER, default_options, is_stage
from deployments.config.settings import ApiArgs, DispatcherConfig, FamilyArgs, SharedArgs, SharedConfig, StageConfig

DEFAULT_APPLICATION_NAME = "default"  # Serve's name for an application without one
MAX_AUTO_REPLICAS = 100  # max replicas that Serve allows with `num_replicas: auto`
# For a replica with `accelerator_type: X`, Ray reserves this amount of the node's resource "accelerator_type:X".
ACCELERATOR_FRACTION = 1e-3
# Serve's default ports.
HTTP_PORT = 8000
GRPC_PORT = 9000

RawConfig = Mapping[str, Any]  # a part of the config as the YAML file has it


class _Options(BaseModel):
    """The base of the classes below. They mirror the Serve options that AIPROD reads, with Serve's defaults.

    A null value counts as omitted.
    """

    # `defer_build` delays building each validator until its first use. Replicas import these classes, but never use them.
    model_config = ConfigDict(extra="ignore", frozen=True, defer_build=True)

    @model_validator(mode="before")
    @classmethod
    def _drop_nulls(cls, given: Any) -> Any:
        return {name: value for name, value in given.items() if value is not None} if isinstance(given, Mapping) else given


class HttpOptions(_Options):
    host: str | None = None
    port: int = HTTP_PORT


class GrpcOptions(_Options):
    port: int = GRPC_PORT


class Proxies(_Options):
    proxy_location: str = "EveryNode"
    http_options: HttpOptions = Field(default_factory=HttpOptions)
    grpc_options: GrpcOptions = Field(default_factory=GrpcOptions)


class Policy(_Options):
    policy_function: str | None = None
    policy_kwargs: dict[str, Any] = {}


class Autoscaling(_Options):
    min_replicas: NonNegativeInt = 1
    initial_replicas: NonNegativeInt = 0
    max_replicas: PositiveInt | None = None
    upscale_delay_s: NonNegativeFloat = 30.0
    downscale_delay_s: NonNegativeFloat = 600.0
    downscale_to_zero_delay_s: NonNegativeFloat | None = None
    policy: Policy = Field(default_factory=Policy)


class RuntimeEnv(_Options):
    env_vars: dict[str, str] = {}


class ActorOptions(_Options):
    num_cpus: float = 1
    num_gpus: float = 0
    resources: dict[str, float] = {}
    accelerator_type: str | None = None
    label_selector: dict[str, str] = {}
    runtime_env: RuntimeEnv = Field(default_factory=RuntimeEnv)


class Deployment(_Options):
    """A deployment with the options that Serve will use. `application` is the name of the application that it belongs to."""

    name: str
    application: str = DEFAULT_APPLICATION_NAME
    num_replicas: int | Literal["auto"] = 1
    autoscaling_config: Autoscaling | None = None
    max_replicas_per_node: int | None = None
    max_ongoing_requests: int = 5
    ray_actor_options: ActorOptions = Field(default_factory=ActorOptions)
    placement_group_bundles: list[dict[str, float]] = []
    placement_group_strategy: str | None = None
    placement_group_bundle_label_selector: list[dict[str, str]] = []
    user_config: dict[str, Any] = {}

    @classmethod
    def of(cls, written: RawConfig, *, application: str = DEFAULT_APPLICATION_NAME) -> Self:
        return cls.model_validate({**default_options(written["name"]), **written, "application": application})

    @property
    def qualified_name(self) -> str:
        """APPLICATION.DEPLOYMENT, as messages and autoscaling policies name it."""
        return f"{self.application}.{self.name}"

    @property
    def is_autoscaled(self) -> bool:
        return self.num_replicas == "auto" or self.autoscaling_config is not None

    @property
    def scaling(self) -> Autoscaling:
        """The options that apply if the deployment is autoscaled."""
        return self.autoscaling_config or Autoscaling()

    @property
    def first_replicas(self) -> int:
        """How many replicas the deployment starts with."""
        return max(self.scaling.min_replicas, self.scaling.initial_replicas) if self.is_autoscaled else int(self.num_replicas)

    @property
    def max_replicas(self) -> int:
        if not self.is_autoscaled:
            return int(self.num_replicas)
        return self.scaling.max_replicas or (MAX_AUTO_REPLICAS if self.num_replicas == "auto" else 1)

    @property
    def ranks(self) -> int:
        """How many processes share the work of one replica."""
        return len(self.placement_group_bundles) or 1

    @property
    def needs(self) -> dict[str, float]:
        """The resources of one replica with all of its ranks, named as Ray names them."""
        if bundles := self.placement_group_bundles:
            return {name: sum(each.get(name, 0) for each in bundles) for bundle in bundles for name in bundle}
        actor = self.ray_actor_options
        kind = {f"accelerator_type:{actor.accelerator_type}": ACCELERATOR_FRACTION} if actor.accelerator_type else {}
        return {"CPU": actor.num_cpus, "GPU": actor.num_gpus, **actor.resources, **kind}

    @property
    def label_selector(self) -> Mapping[str, str]:
        """The labels of a replica's node. All of its ranks are on that one."""
        return next(iter(self.placement_group_bundle_label_selector), self.ray_actor_options.label_selector)

    @property
    def variables(self) -> Mapping[str, str]:
        """The environment variables that the deployment sets."""
        return self.ray_actor_options.runtime_env.env_vars

    @cached_property
    def stage_config(self) -> StageConfig:
        """The `user_config` of a stage or a shared process. Other deployments have a stage's defaults."""
        if self.name == SHARED:
            return SharedConfig.model_validate(self.user_config)
        return StageConfig.model_validate(self.user_config if is_stage(self.name) else {})


@dataclass(frozen=True)
class Application[Args: BaseModel]:
    """Describes a Serve application. `deployments` are those that the config lists. `policy` has the arguments of
    WorkPolicy, where that scales them.
    """

    name: str
    args: Args
    written_args: RawConfig
    route_prefix: str | None
    policy: PolicyArgs | None
    deployments: tuple[Deployment, ...]

    def deployment(self, name: str) -> Deployment:
        """Return a deployment. One that the config does not list has its defaults."""
        listed = (each for each in self.deployments if each.name == name)
        return next(listed, None) or Deployment.of({"name": name}, application=self.name)


@dataclass(frozen=True)
class ServeConfig:
    """A config whose options are valid. Each part is parsed when it is first read."""

    content: RawConfig

    @cached_property
    def pools(self) -> tuple[Application[FamilyArgs], ...]:
        """The applications of families with a deployment for each stage."""
        return self._applications_of(FAMILY_BUILDER, FamilyArgs)

    @cached_property
    def shared(self) -> tuple[Application[SharedArgs], ...]:
        """The applications of shared processes."""
        return self._applications_of(SHARED_BUILDER, SharedArgs)

    @cached_property
    def apis(self) -> tuple[Application[ApiArgs], ...]:
        return self._applications_of(API_BUILDER, ApiArgs)

    @property
    def api(self) -> Application[ApiArgs]:
        """The API of a config that has passed the whole check, which leaves exactly one."""
        (api,) = self.apis
        return api

    @cached_property
    def deployments(self) -> tuple[Deployment, ...]:
        """The listed deployments of all applications."""
        return tuple(each for application in self.content["applications"] for each in read_deployments(application))

    @cached_property
    def served_args(self) -> dict[str, RawConfig]:
        """The args of each family as they are written, by the name under which the API looks for it."""
        pooled = {each.name: each.written_args for each in self.pools}
        shared = {args["name"]: args for each in self.shared for args in each.written_args["families"]}
        return pooled | {name: args for name, args in shared.items() if name not in pooled}

    @cached_property
    def families(self) -> dict[str, FamilyArgs]:
        """The same args, typed."""
        return {name: FamilyArgs.model_validate(args) for name, args in self.served_args.items()}

    @property
    def total_slots(self) -> float:
        """How many jobs of one family all dispatchers run at once; infinity if they are autoscaled."""
        dispatcher = self.apis[0].deployment(DISPATCHER) if self.apis else Deployment(name=DISPATCHER)
        count = math.inf if dispatcher.is_autoscaled else dispatcher.first_replicas
        return DispatcherConfig.model_validate(dispatcher.user_config).slots * count

    @cached_property
    def proxies(self) -> Proxies:
        return Proxies.model_validate(self.content)

    def _applications_of[Args: BaseModel](self, builder: str, kind: type[Args]) -> tuple[Application[Args], ...]:
        return tuple(_read_application(each, kind) for each in self.content["applications"] if each["import_path"] == builder)


def name_of(application: RawConfig) -> str:
    return application.get("name", DEFAULT_APPLICATION_NAME)


def read_deployments(application: RawConfig) -> tuple[Deployment, ...]:
    return tuple(Deployment.of(each, application=name_of(application)) for each in application.get("deployments") or [])


def _read_application[Args: BaseModel](written: RawConfig, kind: type[Args]) -> Application[Args]:
    args = written.get("args") or {}
    policy = Policy.model_validate(written.get("autoscaling_policy") or {})
    return Application(
        name=name_of(written),
        args=kind.model_validate(args),
        written_args=args,
        route_prefix=written.get("route_prefix", "/"),
        policy=PolicyArgs.model_validate(policy.policy_kwargs) if is_work_policy(policy.policy_function) else None,
        deployments=read_deployments(written),
    )
