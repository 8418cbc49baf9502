"""Set the default options of each Serve deployment. An option in serve_config.yaml replaces its default.

`deployments/graph.py` gives these to Serve, so this table holds only what an operator seldom decides. Replicas, CPUs,
GPUs, pools and threads belong in serve_config.yaml. The autoscaling policy imports this module in Serve's controller:
keep its imports small.
"""

from collections.abc import Mapping
from typing import Any

from aiprod_components.stage_table import STAGES, StageKind

FAMILY, INGRESS, DISPATCHER, MODERATOR = "family", "ingress", "dispatcher", "moderator"  # names of the deployments that are not stages
FAMILY_BUILDER, API_BUILDER = "deployments.graph:family", "deployments.graph:api"  # import paths of the applications
SHARED_BUILDER, SHARED = "deployments.graph:shared", "stages"  # the application of a shared process, and its one deployment
API = "api"  # the application in which stages find the dispatcher
MAX_TOGETHER = 8  # max requests batched into one sampler step on a GPU; a group of ranks works on one request
ROUTED = {
    "request_router_config": {"request_router_class": "deployments.head.stage_router:StageRouter", "request_routing_stats_period_s": 3}
}


def _options(*, ongoing: int, queued: int, drain: float = 60, health_period: float = 10, health_timeout: float = 60) -> dict[str, Any]:
    return {
        "max_ongoing_requests": ongoing,
        "max_queued_requests": queued,
        "graceful_shutdown_timeout_s": drain,
        "health_check_period_s": health_period,
        "health_check_timeout_s": health_timeout,
    }


def _stage_options(stage: StageKind) -> dict[str, Any]:
    light = {"ray_actor_options": {"num_cpus": 0.02}} if stage.is_light else {}
    return _options(ongoing=stage.ongoing, queued=stage.queued, drain=stage.drain) | ROUTED | light


# A replica runs urgent calls first, and denoiser and refiner choose again after each step. Calls beyond `ongoing` wait
# in their caller, in order of arrival, where any replica that becomes free can take them.
DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    **{name: _stage_options(stage) for name, stage in STAGES.items()},
    # It accepts every call that the dispatchers send: only among these can it prefer those whose weights are on the GPU.
    SHARED: _options(ongoing=256, queued=256, drain=max(stage.drain for stage in STAGES.values())) | ROUTED,
    # No `autoscaling_config` here: it would win over a `num_replicas` that a config sets.
    FAMILY: {
        "max_ongoing_requests": 64,
        "max_queued_requests": 64,
        "graceful_shutdown_timeout_s": 300,
        "ray_actor_options": {"num_cpus": 0},
    },
    # A waiting client costs little, and the job queue has bounds of its own. Streams may take all but 100.
    INGRESS: _options(ongoing=2100, queued=1000, health_period=5, health_timeout=30)
    | {"backpressure_config": {"status_code": 429, "retry_after_s": 5}},
    # It gets the stages' reports, which are quick to handle. It starts work when it is configured, which Serve does
    # only with a `user_config`.
    DISPATCHER: _options(ongoing=1000, queued=1000, health_period=5, health_timeout=10)
    | {"user_config": {}, "request_router_config": {"request_router_class": "deployments.head.owner_router:OwnerRouter"}},
    # Only with `args.moderation`. It asks for no CPU, so that it starts beside whatever a config has planned.
    MODERATOR: _options(ongoing=64, queued=1000) | {"ray_actor_options": {"num_cpus": 0}},
}


def with_defaults(deployment: Mapping[str, Any]) -> dict[str, Any]:
    """Return a deployment of serve_config.yaml with the options that Serve will use."""
    return {**DEFAULTS[deployment["name"]], **deployment}
