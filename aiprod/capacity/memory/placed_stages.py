"""Find the stages that a serve config puts on GPUs, and which of them share a GPU.

Before a server starts, a memory check uses this to see whether the weights fit.
The sizes of weights come from the headers of their files.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from typing import NamedTuple

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import RunMode, stage_cost
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.processes import Process
from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import added_fractions, resident_fractions, stored_fractions, weight_bytes
from aiprod_components.stages import stages_of, stages_on_ranks
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes
from deployments.config.view import Deployment, ServeConfig
from deployments.replica.gpu.choice import GPUS_VARIABLE, VAE_MEMORY_VARIABLE, read_vae_memory


@dataclass(frozen=True)
class PlacedStage:
    """A stage that a serve config puts on GPUs."""

    family: str  # name of the model family
    stage: str
    weights: float  # bytes, in BF16 or FP8
    resident: float  # fraction of the weights that is on the GPU at a time
    gpus: float  # `num_gpus` of a replica
    replicas: int  # how many of its replicas may share one GPU
    ranks: int  # the number of GPUs that one replica spans
    is_certain: bool  # whether its need for memory is certain: the stage is not autoscaled, and no weights are offloaded
    # The name of the process that the stage shares with other stages, if any. In such a process only one stage computes
    # at a time, and the weights of the other stages can move to RAM.
    shared: str | None = None
    # The fraction of its weights that the stage adds to a shared process. It is below 1 if an earlier stage of the
    # process has loaded one of the same networks.
    added: float = 1.0
    named_gpus: str = ""  # the GPUs that its deployment lists in an environment variable, such as "0,1"
    budget: float | None = None  # bytes of GPU memory for VAE tiles, if its deployment sets such a limit
    processes: int = 1  # how many processes run the stage when the server starts, on all GPUs together
    is_in_group: bool = False  # whether its shared process spans several GPUs, and the stage runs on all of them
    # The sizes of the replica's NCCL process groups, each of which needs buffers. One group has all ranks.
    # If the deployment sets `min_ranks`, there are smaller groups too.
    groups: Sequence[int] = field(default=(), hash=False)

    @property
    def name(self) -> str:
        return f"{self.family}.{self.stage}"

    def process(self, *, weights: float, working: float = 0.0) -> Process:
        """Return the capacity planner's model of one rank's process, as if that process ran only this stage.

        `weights` is the bytes of the weights. `working` is the bytes of all other GPU memory, summed over the ranks.
        """
        mode = RunMode(working=working / self.ranks, seconds={})  # no timings, since only memory matters here
        cost = stage_cost(self.stage, {self.name: weights}, [mode], resident_fraction=self.resident)
        return Process(self.name, {StageId(self.family, self.stage): cost})


class WeightsInRAM(NamedTuple):
    """Holds the bytes of weights that a config keeps in a machine's RAM."""

    min_bytes: float  # a certain lower bound
    staying_bytes: float  # the estimate for weights that stay in RAM: offloaded ones, and copies of swapped ones
    loading_bytes: float  # in addition, while all stages load at once


StagesOnOneGPU = Sequence[PlacedStage]


def describe_stages(group: StagesOnOneGPU) -> str:
    """Name the stages of a group for a message."""
    return ", ".join(each.name for each in group) + (" together" if len(group) > 1 else "")


def find_placed_stages(config: ServeConfig, families: Sequence[Family]) -> list[PlacedStage]:
    """Return the stages of a checked config that ask for a GPU or name one, and have weights."""
    by_name = {family.name: family for family in families}
    placed: list[PlacedStage] = []
    for pools in config.pools:
        for deployment in pools.deployments:
            placed += _place(by_name[pools.args.name], [deployment.name], deployment)
    for shared in config.shared:
        process: list[PlacedStage] = []
        for deployment, family in product(shared.deployments, (by_name[each.name] for each in shared.args.families)):
            process += _place(family, shared.args.stages_of(family), deployment, shared=shared.name)
        fractions = added_fractions([(by_name[each.family], each.stage) for each in process])
        placed += [replace(each, added=added) for each, added in zip(process, fractions, strict=True)]
    return placed


def _place(family: Family, stages: Sequence[str], deployment: Deployment, *, shared: str | None = None) -> list[PlacedStage]:
    gpus = deployment.ray_actor_options.num_gpus
    ranks = deployment.ranks
    fractions = stored_fractions(family)
    offloaded = resident_fractions(family)
    named_gpus = deployment.variables.get(GPUS_VARIABLE, "")
    budget = read_vae_memory(deployment.variables.get(VAE_MEMORY_VARIABLE))
    groups = (ranks,) if deployment.stage_config.min_ranks is None else subgroup_sizes(ranks)
    fewest = deployment.stage_config.min_ranks or ranks
    return [
        PlacedStage(
            family.name,
            stage,
            weights=weight_bytes(family, stage) * fractions.get(stage, 1),
            resident=offloaded.get(stage, 1),
            gpus=gpus,
            replicas=1 if deployment.is_autoscaled or named_gpus else max(min(deployment.first_replicas, int(1 / gpus)), 1),
            ranks=fewest if divides_tokens(family, stage, ranks=fewest) else 1,
            is_certain=not deployment.is_autoscaled and not offloaded,
            shared=shared,
            named_gpus=named_gpus,
            budget=budget and budget.planned,
            processes=deployment.first_replicas * (ranks if stages_on_ranks(family, [stage]) else 1),
            is_in_group=shared is not None and ranks > 1 and bool(stages_on_ranks(family, [stage])),
            groups=groups,
        )
        for stage in stages
        if (gpus or named_gpus) and stage in stages_of(family) and stage not in family.missing_weights
    ]


def divides_tokens(family: Family, stage: str, *, ranks: int) -> bool:
    """Return whether this many ranks would each hold a shard of a video. Dividing tiles or guidance saves time only, not memory."""
    if family.sharing_error(stage) is not None or not family.architecture.stages[stage].can_batch:
        return False
    return family.parallelism.can_split_tokens(ranks) and not family.parallelism.divides_passes(ranks)


def certainly_colocated(placed: Sequence[PlacedStage], *, gpu_count: int) -> list[list[PlacedStage]]:
    """Return the stages that are on a GPU together wherever Ray puts them: all on a single GPU, and each by itself on several."""
    certain = [each for each in placed if each.is_certain]
    return _at_once(certain) if gpu_count == 1 else [[each] for each in certain]


def colocated_on_ranks(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    """Return for each shared process with ranks the stages that stay together on all ranks but the first. Equal networks count once."""
    groups = ([each for each in stages if each.is_in_group] for stages in _by_process(placed))
    return [
        [replace(each, weights=each.weights * (each.added if number else 1)) for number, each in enumerate(own)] for own in groups if own
    ]


def likely_colocated(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    """Return the stages that share a GPU: those that name it, and the others as Ray packs them."""
    on_gpu: dict[str, list[PlacedStage]] = {}
    for each in placed:
        for gpu in filter(None, each.named_gpus.split(",")):
            on_gpu.setdefault(gpu, []).append(each)
    named = [group for stages in dict.fromkeys(map(tuple, on_gpu.values())) for group in _at_once(stages)]
    return named + _packed([each for each in placed if not each.named_gpus])


def _packed(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    """Return all fractions of a GPU together where they fit into one, else each stage by itself."""
    sharing = _at_once([each for each in placed if each.gpus < 1])
    if not sharing or round(sum(each.gpus * each.replicas for each in sharing[0]), 4) > 1:
        return [[each] for each in placed]
    return [*sharing, *([each] for each in placed if each.gpus >= 1)]


def _at_once(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    """Return each choice of one stage from every process."""
    return [list(chosen) for chosen in product(*_by_process(placed))] if placed else []


def _by_process(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    processes: dict[tuple[str, ...], list[PlacedStage]] = {}
    for each in placed:
        processes.setdefault((each.family, each.stage) if each.shared is None else (each.shared,), []).append(each)
    return list(processes.values())


def ram_of(placed: Sequence[PlacedStage], gpu: GPUKind) -> WeightsInRAM:
    """Add up the weights of all processes.

    The least is that of one GPU, since replicas share the weights that come from the start cache.
    """
    minimum = 0.0
    waiting = 0.0
    loading = 0.0
    for stages in _by_process(placed):
        process = _process_of(stages, is_shared=stages[0].shared is not None)
        staying = sum(each.added * each.weights for each in stages if each.resident == 1)
        minimum += sum(each.replicas * each.added * each.weights for each in stages if each.resident < 1)
        minimum += max(staying - gpu.memory_gb * 1e9, 0) if process.is_shared else 0
        whole = min(each.processes for each in stages)
        waiting += max(whole, 1) * process.ram_weight_bytes_on(gpu)
        loading += whole * process.loading_ram_bytes_on(gpu)
        if on_ranks := [each for each in stages if each.processes > whole]:
            follower = _process_of(on_ranks, is_shared=False)
            waiting += (on_ranks[0].processes - whole) * follower.ram_weight_bytes_on(gpu)
            loading += (on_ranks[0].processes - whole) * follower.loading_ram_bytes_on(gpu)
    return WeightsInRAM(minimum, waiting, loading)


def _process_of(stages: Sequence[PlacedStage], *, is_shared: bool) -> Process:
    alone = [each.process(weights=each.added * each.weights) for each in stages]
    return Process(stages[0].name, {stage_id: cost for each in alone for stage_id, cost in each.stages.items()}, is_shared=is_shared)
