"""Size the control plane (the ingresses and dispatchers) so that it keeps up with a layout's GPUs.

The result is the number of replicas of each, and the API's limits on the queue and on the request rate.
"""

import math
from dataclasses import dataclass
from typing import Any, cast

from limits import parse

from aiprod.capacity.layouts.layout import Layout
from deployments.api.http.poll_hint import poll_after
from deployments.config.settings import ApiArgs, QueueArgs
from deployments.replica.progress import MAX_SECONDS, REPORT_FRACTION, REPORT_SECONDS
from deployments.service.documents.videos import Video

# The CPU seconds that a dispatcher spends on each job and each progress report, and that an ingress spends on each
# job and each client's poll. Measured on a 2 GHz Xeon with PostgreSQL (benchmarks/control-plane.md).
DISPATCHER_JOB_SECONDS = 0.103
DISPATCHER_REPORT_SECONDS = 0.008
INGRESS_JOB_SECONDS = 0.069
INGRESS_POLL_SECONDS = 0.007
TARGET_UTILIZATION = 0.5  # each ingress and dispatcher can use one CPU core; the plan uses this fraction of it
MIN_REPLICAS = 2  # so that the API survives the loss of one replica
# An API pod runs one ingress and one dispatcher. Plan at most one such pod per this many GPUs; otherwise a tiny model
# would get dozens of API pods for one GPU.
GPUS_PER_API_REPLICA = 2
LIMIT_HEADROOM_FACTOR = 2  # the API's limits allow this many times the planned throughput
QUEUED_SECONDS = 60  # one tenant may queue as many jobs as the layout finishes in this many seconds
DATABASE_CONNECTIONS = 16  # to PostgreSQL, of each ingress and each dispatcher


@dataclass(frozen=True)
class ControlPlane:
    """Holds the planned size of the API."""

    ingress_replicas: int
    dispatcher_replicas: int
    raised_limits: dict[str, Any]  # the API's limits that must be raised above their defaults
    # The number of pods that the layout's full throughput would need. It exceeds `pods` if GPUS_PER_API_REPLICA has
    # limited the replicas, which happens if a video takes only a fraction of a second.
    wanted_pods: int

    @property
    def pods(self) -> int:
        """The number of API pods. Each runs at most one ingress and one dispatcher."""
        return max(self.ingress_replicas, self.dispatcher_replicas)


def plan_control_plane(layout: Layout) -> ControlPlane:
    """Return the API replicas and limits that a layout needs at its max throughput."""
    videos_per_second = layout.videos_per_hour / 3600
    gpus = sum(pool.max_gpus for pool in layout.pools)
    job_seconds = gpus / videos_per_second  # how long one job runs, if each GPU works on one video
    # The cores needed are the jobs per second, times the CPU seconds of one job with its polls or progress reports.
    ingress_cores = videos_per_second * (INGRESS_JOB_SECONDS + INGRESS_POLL_SECONDS * count_polls(job_seconds))
    ingresses = _count_replicas(ingress_cores)
    dispatcher_cores = videos_per_second * (DISPATCHER_JOB_SECONDS + DISPATCHER_REPORT_SECONDS * count_reports(job_seconds))
    dispatchers = _count_replicas(dispatcher_cores)
    max_replicas = max(math.ceil(gpus / GPUS_PER_API_REPLICA), MIN_REPLICAS)
    return ControlPlane(
        ingress_replicas=min(ingresses, max_replicas),
        dispatcher_replicas=min(dispatchers, max_replicas),
        raised_limits=_raised_limits(videos_per_second, job_slots=layout.job_slots),
        wanted_pods=max(ingresses, dispatchers),
    )


def count_polls(seconds: float) -> int:
    """Return the polls of a client that follows the server's hint, for a job that runs so long."""
    polls = 0
    age = 0.0
    while age < seconds:
        video = cast(Video, {"created_at": 0, "progress": int(100 * age / seconds), "queue_position": None})
        age += poll_after(video, now=age)
        polls += 1
    return polls


def count_reports(seconds: float) -> int:
    """Return the maximum number of progress reports from a call that runs this long while no client watches."""
    reports = 0
    worked = 0.0
    while worked < seconds:
        worked += min(max(REPORT_SECONDS, REPORT_FRACTION * worked), MAX_SECONDS)
        reports += 1
    return reports


def _count_replicas(cores: float) -> int:
    return max(math.ceil(cores / TARGET_UTILIZATION), MIN_REPLICAS)


def _raised_limits(videos_per_second: float, *, job_slots: int) -> dict[str, Any]:
    """Let one tenant use the whole cluster, with one key and on one connection."""
    queued = math.ceil(QUEUED_SECONDS * videos_per_second)
    usual = QueueArgs()
    needed = {
        "max_running": LIMIT_HEADROOM_FACTOR * job_slots,
        "max_queued": queued,
        "max_queued_of_all": queued * usual.max_queued_of_all // usual.max_queued,
    }
    args: dict[str, Any] = {}
    if queue := {name: limit for name, limit in needed.items() if limit > getattr(usual, name)}:
        args["queue"] = queue
    usual_rate = parse(ApiArgs.model_fields["rate"].default)
    if LIMIT_HEADROOM_FACTOR * videos_per_second > usual_rate.amount / usual_rate.get_expiry():
        args["rate"] = f"{math.ceil(60 * LIMIT_HEADROOM_FACTOR * videos_per_second)}/minute"
    return args
