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
TARGET_GPU_UTILIZATION = 0.95  # if a layout's GPUs are less busy than this, `Layout.limit` explains why
MAX_THREADS = 8  # max CPU threads of a replica that has a GPU


@dataclass(frozen=True)
class Machine:
    """The CPU cores and RAM to plan with when all GPUs are in one machine. The defaults mean no limit."""

    cores: float = math.inf
    ram: float = math.inf  # the bytes of RAM that weights may take


class StageId(NamedTuple):
    """One stage of one model family, such as `wan.denoiser`."""

    family: str
    stage: str

    def __str__(self) -> str:
        return f"{self.family}.{self.stage}"


@dataclass(frozen=True)
class Deployment:
    """A planned Serve deployment. Each GPU runs at most one of its replicas, unless they compute on the CPU.

    A GPU may also run replicas of other deployments. For example, a VAE decoder may borrow one of the GPUs that a
    multi-GPU denoiser has reserved.

    stage_ids    the stages that the deployment serves: the same stage of one or more families, or all stages of a
                 shared process
    replicas     the number of replicas, by the name of the GPU pool; empty for a stage whose weights are missing
    gpus         Ray's `num_gpus` for a replica; 0 if the replica needs no GPU, or borrows one of a multi-GPU replica
    busy         the fraction of the time for which a replica uses its GPU
    gpu_indices  the GPUs that the replicas run on; the GPUs of all the user's pools are numbered consecutively
    swaps_gpus   whether autoscaling can move a pool's GPUs between this deployment and other deployments
    budget       the bytes of GPU memory that a VAE's tiles may take
    batch        the max batch size that leaves enough memory for the other replicas on the same GPU
    loaded       the bytes of weights that a replica reads when it starts
    ranks        the number of GPUs of one replica; at each sampler step, the replica divides them among its videos
    positions    for replicas that borrow GPUs of a multi-GPU replica: the indices of those GPUs within the node
    is_shared    whether a replica holds several stages of a model, which compute one at a time
    """

    name: str
    stage_ids: tuple[StageId, ...]
    replicas: Mapping[str, int]
    gpus: float
    busy: float
    gpu_indices: tuple[int, ...] = ()
    swaps_gpus: bool = False
    budget: float | None = None
    batch: int | None = None
    loaded: float = 0.0
    ranks: int = 1
    positions: tuple[int, ...] = ()
    is_shared: bool = False

    @property
    def count(self) -> int:
        return sum(self.replicas.values())

    @property
    def is_on_cpu(self) -> bool:
        """Whether its replicas run on the nodes of a GPU pool, but use no GPU."""
        return bool(self.replicas) and not self.gpus and not self.positions


@dataclass(frozen=True)
class Layout:
    """Deployments on GPUs. All figures are computed for a queue that is never empty.

    families    the args of each family, including the `options`
    options     by family: the memory-saving options that the planner has added
    videos      by rehearsed family: the largest video that memory is planned for
    pools       the planned pools; each node has one GPU or one multi-GPU replica, and the CPUs and RAM that its stages need
    gpu_kinds   the model of each GPU that the user has given, by the GPU's index
    unused      by the user's pool: how many of its GPUs the layout leaves out
    use         the utilization of all given GPUs, weighted by their speed
    bottleneck  the stage that limits the throughput, or HOST_BOTTLENECK
    limit       why `use` is below TARGET_GPU_UTILIZATION, or None
    moves       whether weights are swapped between a GPU and RAM
    cores       the CPU cores needed to encode the video files, and for stages without a GPU
    slots       how many jobs must run at once to keep the GPUs busy
    is_fixed    whether all replicas always run, without autoscaling: on one machine, and for a latency goal
    """

    form: LayoutForm
    families: tuple[Mapping[str, Any], ...]
    options: Mapping[str, Mapping[str, Any]]
    videos: Mapping[str, str]
    pools: tuple[Pool, ...]
    gpu_kinds: tuple[GPUKind, ...]
    unused: Mapping[str, int]
    deployments: tuple[Deployment, ...]
    videos_per_hour: float
    use: float
    bottleneck: str
    limit: str | None
    moves: bool
    cores: float
    slots: int
    is_fixed: bool = False

    @property
    def has_groups(self) -> bool:
        return any(each.ranks > 1 for each in self.deployments)

    @property
    def has_shared_group(self) -> bool:
        return any(each.ranks > 1 and each.is_shared for each in self.deployments)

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
    """Simulated latencies by quantile, for this many `arrivals` at a rate of `videos_per_hour`."""

    videos_per_hour: float
    arrivals: int
    seconds: Mapping[float, float]


@dataclass(frozen=True)
class Goal:
    """A latency goal, and the `violations` by which the layout misses it. Without a traffic file, it holds `up_to` this hourly rate."""

    slo: Slo
    violations: tuple[str, ...]
    up_to: float | None = None


@dataclass(frozen=True)
class LayoutChoice:
    """The chosen layout, and the best of the other form, or the reason why that has none.

    Beside a layout with groups of ranks, the `other` is the best without.
    `source` says where the seconds come from. Without one, only their proportions mean something.
    With a `goal`, the `other_latencies` are for the same arrivals as the `latencies`.
    """

    layout: Layout
    other: Layout | str
    source: str | None
    latencies: tuple[Latency, ...] = ()
    other_latencies: tuple[Latency, ...] = ()
    goal: Goal | None = None
