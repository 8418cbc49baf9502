"""Define the layout planner's result: which deployments run on which GPUs, and the throughput and latency that this gives."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.pools import Pool
from aiprod.capacity.slo import Slo

LayoutForm = Literal["shared", "pools"]  # "shared": all stages in one process; "pools": a deployment for each stage
HOST_BOTTLENECK = "host"  # the value of `Layout.bottleneck` when the GPUs wait for the CPUs to encode video files
TARGET_GPU_UTILIZATION = 0.95  # if a layout's GPUs are less busy than this, `Layout.idle_reason` explains why
MAX_THREADS = 8  # max CPU threads of a replica that has a GPU


@dataclass(frozen=True)
class Machine:
    """The CPU cores and RAM to plan with when all GPUs are in one machine. The defaults mean no limit."""

    cores: float = math.inf
    weights_ram_bytes: float = math.inf  # the RAM that weights may take


class StageId(NamedTuple):
    """One stage of one model family, such as `wan.denoiser`."""

    family: str
    stage: str

    def __str__(self) -> str:
        return f"{self.family}.{self.stage}"


@dataclass(frozen=True)
class Deployment:
    """A planned Serve deployment.

    Two of its replicas never share a GPU, but replicas of different deployments may. For example, a VAE decoder may
    "borrow" a GPU: it runs on one of the GPUs that a multi-GPU denoiser has reserved.
    """

    name: str
    stage_ids: tuple[StageId, ...]  # the same stage of one or more families, or all stages of a shared process
    replicas_by_node_pool: Mapping[str, int]  # by `Pool.name`; empty if the stage's weights are missing
    num_gpus: float  # what a replica requests from Ray; 0 if it needs no GPU, or borrows one
    utilization: float  # the fraction of the time for which a replica uses its GPU
    gpu_indices: tuple[int, ...] = ()  # the GPUs that the replicas run on, as indices into `Layout.gpu_kinds`
    swaps_gpus: bool = False  # whether autoscaling can move GPUs between this deployment and others
    vae_budget_bytes: float | None = None  # the GPU memory that a VAE's tiles may take
    max_batch_size: int | None = None  # for a denoising stage that shares its GPU: the largest batch that fits in its part of the memory
    weight_bytes: float = 0.0  # what a replica reads when it starts
    ranks_per_replica: int = 1  # the number of GPUs that one replica spans; it runs one process (a rank) on each
    borrowed_gpu_indices: tuple[int, ...] = ()  # the GPUs that it borrows from a multi-GPU replica, numbered within their node
    is_shared: bool = False  # whether a replica holds several stages of a model, which compute one at a time

    @property
    def replica_count(self) -> int:
        return sum(self.replicas_by_node_pool.values())

    @property
    def is_on_cpu(self) -> bool:
        """Whether its replicas run on the nodes of a GPU pool, but use no GPU."""
        return bool(self.replicas_by_node_pool) and not self.num_gpus and not self.borrowed_gpu_indices


@dataclass(frozen=True)
class Layout:
    """Deployments on GPUs. All figures are computed for a queue that is never empty."""

    form: LayoutForm
    family_args: tuple[Mapping[str, Any], ...]  # including the `added_options`
    added_options: Mapping[str, Mapping[str, Any]]  # by family: the memory-saving options that the planner has added
    largest_videos: Mapping[str, str]  # by rehearsed family: the largest video that memory is planned for
    pools: tuple[Pool, ...]  # the planned pools; each node has one GPU or one multi-GPU replica, and the CPUs and RAM that it needs
    gpu_kinds: tuple[GPUKind, ...]  # one entry for each GPU that the user has given, pool after pool
    unused_gpus: Mapping[str, int]  # by the name of the user's pool
    deployments: tuple[Deployment, ...]
    videos_per_hour: float
    gpu_utilization: float  # of all given GPUs, weighted by their speed
    bottleneck: str  # the stage that limits the throughput, or HOST_BOTTLENECK
    idle_reason: str | None  # why `gpu_utilization` is below TARGET_GPU_UTILIZATION, if it is
    swaps_weights: bool  # between a GPU and RAM
    needed_cores: float  # to encode the video files, and for stages without a GPU
    job_slots: int  # how many jobs must run at once to keep the GPUs busy
    has_fixed_replicas: bool = False  # no autoscaling: on one machine, and for a latency goal

    @property
    def has_rank_groups(self) -> bool:
        return any(each.ranks_per_replica > 1 for each in self.deployments)

    @property
    def has_shared_group(self) -> bool:
        return any(each.ranks_per_replica > 1 and each.is_shared for each in self.deployments)

    @property
    def cost_per_hour(self) -> float | None:
        """The price of the GPUs that it takes; None unless all have one."""
        is_known = all(pool.price or pool.price_per_hour == 0 for pool in self.pools)
        return sum(pool.price * pool.max_gpus for pool in self.pools) if is_known else None

    @property
    def cost_per_1000(self) -> float | None:
        return self.cost_per_hour and 1000 * self.cost_per_hour / self.videos_per_hour


@dataclass(frozen=True)
class Latency:
    """The simulated latencies of `arrivals` requests that come at a rate of `videos_per_hour`."""

    videos_per_hour: float
    arrivals: int
    seconds_by_quantile: Mapping[float, float]


@dataclass(frozen=True)
class Goal:
    """A latency goal, and the `violations` by which the layout misses it."""

    slo: Slo
    violations: tuple[str, ...]
    max_videos_per_hour: float | None = None  # the highest rate at which it holds; None if a traffic file sets the rate


@dataclass(frozen=True)
class LayoutChoice:
    """The chosen layout, and an alternative for comparison.

    The alternative is the best layout of the other form. If the chosen layout has groups of ranks, it is the best without them.
    """

    layout: Layout
    alternative: Layout | None
    times_source: str | None  # where the stages' times come from; with None, only their proportions mean something
    latencies: tuple[Latency, ...] = ()
    alternative_latencies: tuple[Latency, ...] = ()  # only with a `goal`; for the same arrivals as `latencies`
    goal: Goal | None = None
    no_alternative_reason: str | None = None  # why no layout of the other form fits
