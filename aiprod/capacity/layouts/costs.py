"""Define the layout planner's input: the memory and time that each stage of each model takes.

Seconds, and the bytes that are copied from RAM to the GPU, are given per video. They are averaged over all videos
that the server is expected to make, including the videos of other models. For example, if a model gets a third of
the requests and a stage takes 30 seconds for each, that stage is listed with 10 seconds.

The fields' names are keys of stored JSON, such as `testbed/instruments/stage_costs.json`.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.memory.host_memory import offloaded_bytes
from aiprod.capacity.timing.times import Overhead
from aiprod_components.families.options import FLOAT8, FLOAT8_PRODUCTS, GROUP_OFFLOAD
from aiprod_components.files.written_values import Strict
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR

# The batch size that a denoising stage is assumed to reach while its queue is full. Batching saves time, since
# the requests of a batch share their kernel launches.
USUAL_BATCH_SIZE = 4
DATA_SHEET_SOURCE = "computed from the GPUs' data sheets, not measured"  # a value for `Costs.source`


def computed_from(gpus: Iterable[GPUKind]) -> str:
    """Return a phrase that tells the user where the estimated times for these GPUs come from."""
    # `gpu.report` is the path of a file with speeds that `aiprod doctor --gpu` has measured.
    # The dict serves as an ordered set.
    sources = {f"the speeds in {gpu.report}" if gpu.report else "the GPUs' data sheets": None for gpu in gpus}
    return f"computed from {' and '.join(sources)}, not measured"


class RunMode(Strict):
    """One way to run a stage, such as with one VAE tile size. A mode that needs less memory takes more time."""

    working: float  # bytes of GPU memory beyond the weights
    seconds: Mapping[str, float]  # the time on each kind of GPU; the keys are values of `GPUKind.timing_key`


class StageCost(Strict):
    """The memory and time that one stage needs.

    networks      the weight bytes of each network on the GPU; identical networks have the same key
    ways          its `RunMode`s, from the most memory to the least; a VAE has one for each tile size
    host_seconds  CPU seconds in addition to the GPU's time
    offloaded     bytes of RAM for weights that are offloaded, and copied to the GPU in each pass
    streamed      bytes that these copies add up to for one video
    buffers       bytes of RAM for frames and uploads
    loras         bytes of LoRAs that stay on the GPU between calls
    host_loras    bytes of LoRAs that are cached in RAM
    is_on_cpu     whether it needs no GPU; it then computes on the CPU, unless it joins a shared process
    """

    networks: Mapping[str, float]
    ways: tuple[RunMode, ...]
    host_seconds: float = 0.0
    offloaded: float = 0.0
    streamed: float = 0.0
    buffers: float = 0.0
    loras: float = 0.0
    host_loras: float = 0.0
    is_on_cpu: bool = False

    @property
    def weight_bytes(self) -> float:
        return sum(self.networks.values())

    @property
    def min_bytes(self) -> float:
        """The minimum GPU memory that it needs, in bytes."""
        return self.weight_bytes + self.ways[-1].working

    def way_in(self, budget_bytes: float) -> RunMode:
        """Return the way with the most memory that fits into `budget_bytes` of working memory, or else the smallest way."""
        return next((way for way in self.ways if WORKSPACE_FACTOR * way.working <= budget_bytes), self.ways[-1])


def stage_cost(
    stage: str,
    stored_bytes: Mapping[str, float],
    ways: Iterable[RunMode],
    *,
    resident_fraction: float,
    is_on_cpu: bool = False,
    **more: float,
) -> StageCost:
    """Return the cost of a stage that keeps `resident_fraction` of each network's `stored_bytes` on the GPU."""
    return StageCost(
        networks={name: resident_fraction * size for name, size in stored_bytes.items()},
        ways=tuple(ways),
        offloaded=offloaded_bytes(stage, sum(stored_bytes.values())) if resident_fraction < 1 else 0.0,
        is_on_cpu=is_on_cpu,
        **more,
    )


class Variant(Strict):
    """The stages of a model with some options that save memory."""

    options: Mapping[str, Any]
    stages: Mapping[str, StageCost]

    @property
    def offloads_blocks(self) -> bool:
        return self.options.get("offload") == GROUP_OFFLOAD

    @property
    def saving_penalty(self) -> int:
        """What it gives up to save memory: 0 nothing, 1 exact frames (FP8), 2 speed (offloading in every pass)."""
        return 2 if self.offloads_blocks else int("precision" in self.options)


class CallCost(Strict):
    """The time of one call of a request. Its three mappings are keyed by the GPU model (`GPUKind.timing_key`).

    family    the model whose stage it calls, if that is not the request's
    inputs    the positions, among the request's calls, of those that it waits for
    steps     its sampler steps
    units     its units of work
    seconds   its time on a GPU of its own, in the stage's first way
    batched   its time per request in a batch of USUAL_BATCH_SIZE, where that is less
    on_ranks  by number of ranks: the fraction of `seconds` that it takes on them
    host      seconds of CPU work after the GPU's
    hop       seconds to send it to its stage
    spread    the standard deviation of the logarithm of its duration
    """

    stage: str
    family: str | None = None
    inputs: tuple[int, ...] = ()
    steps: int = 1
    units: float = 0.0
    input_bytes: int = 0
    seconds: Mapping[str, float]
    batched: Mapping[str, float] = {}
    on_ranks: Mapping[str, Mapping[int, float]] = {}
    host: float = 0.0
    hop: float = 0.0
    spread: float = 0.0

    def seconds_on(self, gpu: GPUKind, *, ranks: int) -> float:
        """Return its seconds in a group of ranks. A stage that takes none computes on the first."""
        return self.seconds[gpu.timing_key] * self.on_ranks.get(gpu.timing_key, {}).get(ranks, 1.0)


class RequestCost(Strict):
    """The calls of the requests with this `body`, which have a `share` of the whole traffic."""

    body: Mapping[str, Any] = {}
    share: float = 1.0
    calls: tuple[CallCost, ...]


class ModelCost(Strict):
    """The costs of one model.

    variants  its stages under each set of memory-saving options; the variant without such options is first
    unloaded  the stages whose weights are missing
    video     the largest video that memory is planned for, as WIDTHxHEIGHTxFRAMES
    requests  the calls of its typical requests, in the first variant
    second    the fraction of the sampling that the option `split` moves to the second denoiser
    ranks     the numbers of ranks that its samplers can have
    halved    those numbers at which each half of the ranks runs one guidance pass
    """

    args: Mapping[str, Any]
    variants: tuple[Variant, ...]
    unloaded: tuple[str, ...] = ()
    video: str | None = None
    requests: tuple[RequestCost, ...] = ()
    second: float = 0.5
    ranks: tuple[int, ...] = ()
    halved: tuple[int, ...] = ()

    @property
    def name(self) -> str:
        return self.args["name"]

    @property
    def args_that_prevent_savings(self) -> list[str]:
        given = [name for name in ("precision", "offload") if name in self.args]
        return [name for name in given if self.args[name] not in (FLOAT8, FLOAT8_PRODUCTS, GROUP_OFFLOAD)]


class Costs(Strict):
    """The models to serve. `source` says where their seconds come from; None: they are not known."""

    models: tuple[ModelCost, ...]
    source: str | None
    is_measured: bool = False
    overhead: Overhead = Overhead()
