"""Set the default options of each Serve deployment. An option in serve_config.yaml replaces its default.

`deployments/graph.py` gives the table `DEFAULTS` to Serve. The table has only options that an operator seldom changes.
Replicas, CPUs, GPUs, pools and threads belong in serve_config.yaml.

Keep this module's imports small, because the autoscaling policy imports it in Serve's controller.
"""

from collections.abc import Mapping
from typing import Any

from aiprod_components.declarations import PLUGIN_POOL, Pool
from aiprod_components.stage_table import STAGES

# The names of the deployments that are not stages.
FAMILY = "family"  # the root of a model's application
INGRESS = "ingress"
DISPATCHER = "dispatcher"
MODERATOR = "moderator"
SHARED = "stages"  # a process that several stages share

# The import paths of the functions that build the three kinds of application.
FAMILY_BUILDER = "deployments.graph:family"
API_BUILDER = "deployments.graph:api"
SHARED_BUILDER = "deployments.graph:shared"
API = "api"  # the name of the application with the ingress and the dispatcher
MAX_BATCH_SIZE = 8  # max requests batched into one sampler step on one GPU; a multi-GPU group of ranks does not batch
# The options that make a deployment use our own request router, which chooses a stage's replica for each call.
# The router needs the replicas' load, which Serve collects as "routing stats" every 3 seconds.
STAGE_ROUTER_OPTIONS = {
    "request_router_config": {"request_router_class": "deployments.head.stage_router:StageRouter", "request_routing_stats_period_s": 3}
}


def _options(*, ongoing: int, queued: int, drain: float = 60, health_period: float = 10, health_timeout: float = 60) -> dict[str, Any]:
    """Return Serve's options from short names. `drain` and the health check's values are in seconds."""
    return {
        "max_ongoing_requests": ongoing,
        "max_queued_requests": queued,
        "graceful_shutdown_timeout_s": drain,
        "health_check_period_s": health_period,
        "health_check_timeout_s": health_timeout,
    }


def _stage_options(stage: Pool) -> dict[str, Any]:
    # A "light" stage is a small one, such as the audio encoder. It reserves almost no CPU.
    light = {"ray_actor_options": {"num_cpus": 0.02}} if stage.is_light else {}
    return _options(ongoing=stage.max_ongoing, queued=stage.max_queued, drain=stage.drain_seconds) | STAGE_ROUTER_OPTIONS | light


# The default options, by deployment name. A replica accepts up to `ongoing` calls and runs the most urgent first; the denoiser
# and the refiner choose anew after each sampler step. Further calls wait in the calling process, in order of arrival.
# From there, they can go to any replica that becomes free.
DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    **{name: _stage_options(stage) for name, stage in STAGES.items()},
    # A shared process accepts every call at once, so that it can prefer the calls whose weights are already on the GPU.
    SHARED: _options(ongoing=256, queued=256, drain=max(stage.drain_seconds for stage in STAGES.values())) | STAGE_ROUTER_OPTIONS,
    # No `autoscaling_config` here: it would override a `num_replicas` that a config sets.
    FAMILY: {
        "max_ongoing_requests": 64,
        "max_queued_requests": 64,
        "graceful_shutdown_timeout_s": 300,
        "ray_actor_options": {"num_cpus": 0},
    },
    # High, because a waiting client costs little, and the job queue has its own limits. Streams may take all but 100 of the requests.
    INGRESS: _options(ongoing=2100, queued=1000, health_period=5, health_timeout=30)
    | {"backpressure_config": {"status_code": 429, "retry_after_s": 5}},
    # The dispatcher's requests are the stages' reports, which are quick to handle. It starts work when Serve configures it,
    # and Serve does that only if there is a `user_config`, even an empty one.
    DISPATCHER: _options(ongoing=1000, queued=1000, health_period=5, health_timeout=10)
    | {"user_config": {}, "request_router_config": {"request_router_class": "deployments.head.owner_router:OwnerRouter"}},
    # Deployed only with `args.moderation`. It reserves no CPU, so it can start even if the config has assigned all CPUs.
    MODERATOR: _options(ongoing=64, queued=1000) | {"ray_actor_options": {"num_cpus": 0}},
}


def default_options(deployment: str) -> Mapping[str, Any]:
    """Return the default options of a deployment. Any name that `DEFAULTS` lacks is that of a plugin's stage."""
    return DEFAULTS.get(deployment) or _stage_options(PLUGIN_POOL)


def is_stage(deployment: str) -> bool:
    """Return whether a deployment serves one stage, a built-in one or a plugin's."""
    return deployment not in (FAMILY, INGRESS, DISPATCHER, MODERATOR, SHARED)


def with_defaults(deployment: Mapping[str, Any]) -> dict[str, Any]:
    """Return a deployment of serve_config.yaml with the options that Serve will use."""
    return {**default_options(deployment["name"]), **deployment}
