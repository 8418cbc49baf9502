"""Choose the nodes and the replica counts for plugin stages that need no GPU, when each stage has its own deployment.

Such a stage runs on the same nodes as its model's VAE decoder. So frames seldom cross the network, and the API's pods keep their CPUs.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import StageCost
from aiprod.capacity.layouts.layout import Deployment, StageId
from aiprod.capacity.layouts.throughput import SteadyState

MAX_UTILIZATION = 0.5  # a replica computes for at most this fraction of the time, so that calls seldom queue


@dataclass(frozen=True)
class CPUStage:
    """A stage that computes on the CPUs of a pool's nodes."""

    stage_id: StageId
    cost: StageCost
    compute_seconds: float  # for an average video
    node_pool_name: str

    @property
    def cpu_seconds(self) -> float:
        """The CPU seconds per video: computing, plus encoding the video file."""
        return self.compute_seconds + self.cost.host_seconds

    def replicas(self, period_seconds: float) -> int:
        """Return how many replicas are needed for one video every `period_seconds`. Each uses about one core."""
        return max(math.ceil((self.compute_seconds / MAX_UTILIZATION + self.cost.host_seconds) / period_seconds), 1)

    def deployment(self, period_seconds: float) -> Deployment:
        count = self.replicas(period_seconds)
        return Deployment(
            str(self.stage_id),
            (self.stage_id,),
            {self.node_pool_name: count},
            num_gpus=0,
            utilization=self.cpu_seconds / count / period_seconds,
        )


def find_cpu_stages(stages: Mapping[StageId, StageCost], steady_state: SteadyState, gpu: GPUKind) -> list[CPUStage]:
    """Return the CPU stages that are not part of a process on a GPU.

    A plugin declares a stage's time as a multiple of one denoiser pass. `gpu` is the GPU on which that pass is timed.
    """
    largest_first = sorted(steady_state.assignments, key=lambda assignment: -assignment.gpu_count)
    pools: dict[StageId, str] = {}
    for assignment in largest_first:
        for process in assignment.processes:
            pools = dict.fromkeys(process.stages, assignment.node_pool_name) | pools
    return [
        CPUStage(stage_id, cost, cost.ways[0].seconds[gpu.timing_key], pools[StageId(stage_id.family, "vae_decoder")])
        for stage_id, cost in stages.items()
        if cost.is_on_cpu and stage_id not in pools
    ]
