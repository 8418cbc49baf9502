"""Read pools.yaml, which describes the available hardware and its price. The planner and the Kubernetes overlays use it.

A pool is a set of equal nodes with the same label `aiprod-pool`.

This module also counts how many GPUs a set of replicas needs. Like Ray, it puts a replica that needs a fraction of a GPU
on the fullest GPU that still has enough free.
"""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Annotated

from pydantic import Field, model_validator

from aiprod.capacity.gpus import GPUKind, find_gpu
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.written_values import Strict, matching

POOL_LABEL = "aiprod-pool"  # the Ray node label whose value is the name of the node's pool
EPSILON = 1e-9  # tolerance for rounding errors in sums of GPU fractions
# Matches one comma-separated part of the option `--gpus`: NAME[:COUNT][@PRICE], such as H100:8@2.50.
# NAME may also be the path of a .json file with the measurements of `aiprod doctor --gpu`.
GPUS_OPTION = re.compile(r"(?P<card>.+\.json|[^:@;+]+)(:(?P<count>[1-9]\d{0,3}))?(@(?P<price>\d{1,9}(\.\d+)?))?")
# Matches a count that is written without its colon. Such a count is refused, because it would be mistaken for a part
# of the GPU's name, or for its memory size. The first alternative matches a leading count, as in "8x H100"; its `(?!g)`
# lets "80 GB" pass. The second alternative matches a trailing count, as in "H100 x8".
STRAY_COUNT = re.compile(r"^\d+\s*[x×* ]\s*(?!g)[a-z]|(^|[\s=x×*])\d{1,3}$", re.IGNORECASE)
Price = Annotated[float, Field(ge=0, allow_inf_nan=False)]


class ReplicaResources(Strict):
    """The resources of one replica.

    `gpus` and `cpus` are what Ray reserves for it. `threads` is the number of threads that it computes with.
    `memory_gb` is the size of its weights.
    """

    gpus: float = Field(default=0.0, ge=0)
    cpus: float = Field(default=1.0, ge=0)
    threads: int = Field(default=1, ge=1)
    memory_gb: float = Field(default=0.0, ge=0)

    @model_validator(mode="after")
    def _is_one_gpu_or_many(self) -> "ReplicaResources":
        if self.gpus > 1 and self.gpus % 1:
            raise ValueError(f"gpus must be at most 1 or whole, got {self.gpus:g}")
        return self


class Pool(Strict):
    """A pool of `min` to `max` equal nodes. Each node has `gpus` GPUs of the kind `accelerator`, `cpus` cores and
    `memory` of RAM.

    `price_per_hour` is the price of one GPU. It defaults to an example price for that kind of GPU.

    For a simulation of latencies:
    - `stages` assigns stages to the pool by hand.
    - `cores` makes the pool a single machine without GPUs. Its stages share that many CPU cores.
    - `speed` says how many times as fast the pool is as the hardware on which the stages were timed.

    On Kubernetes, each node of the pool is a pod:
    - `node_selector` selects the machines on which the pods may run.
    - `idle_seconds` is the time after which an idle node is removed.
    - `api` marks the pool that runs the ingress and the dispatcher. Only its pods get the database's password.
    - `notice_seconds` is required for spot machines. It is the time between the preemption notice and the machine's
      end: 15 on GKE, 30 on Azure, 120 on AWS.
    - `part_of` names a pool from which this pool was split off. This pool may use that pool's reserved machines too.
    """

    name: str = Field(min_length=1)
    accelerator: str | None = None
    gpus: int = Field(default=0, ge=0)
    min: int = Field(default=0, ge=0)
    max: int = Field(default=1, ge=1)
    cpus: int | None = Field(default=None, ge=1)
    memory: Annotated[str, matching(r"\d+Gi", words="a whole number of Gi, such as 64Gi")] | None = None
    price_per_hour: Price | None = None

    stages: Mapping[str, ReplicaResources] = {}
    cores: int | None = Field(default=None, ge=1)
    speed: float = Field(default=1.0, gt=0)

    node_selector: Mapping[str, str] = {}
    part_of: str | None = None
    idle_seconds: int = Field(default=300, ge=1)
    api: bool = False
    notice_seconds: int | None = Field(default=None, ge=1)

    @model_validator(mode="after")
    def _is_consistent(self) -> "Pool":
        if self.min > self.max:
            raise ValueError(f"pool {self.name} has min {self.min} above max {self.max}; raise max")
        if self.stages and (self.accelerator is None) == (self.cores is None):
            raise ValueError("a pool needs either an accelerator, or cores that its stages share")
        if self.stages and self.price_per_hour is None:
            raise ValueError("a pool with stages needs price_per_hour")
        for stage, resources in self.stages.items():
            if (resources.gpus > 0) != (self.cores is None):
                way_out = "leave gpus out" if self.cores else "set gpus (0.1 is a tenth of one)"
                raise ValueError(f"stages.{stage} does not fit this pool; {way_out}")
        return self

    @property
    def gpu_kind(self) -> GPUKind:
        """The kind of its GPUs. Raises InvalidRequestError unless `accelerator` names one."""
        if self.accelerator is None:
            problem = f"pools: {self.name} does not say which GPUs it has"
            raise InvalidRequestError(f"{problem}; set accelerator, such as H100", field="pools")
        return find_gpu(self.accelerator)

    @property
    def max_gpus(self) -> int:
        """Its maximum number of GPUs. An accelerator without `gpus` means one for each node."""
        return self.max * (self.gpus or int(self.accelerator is not None))

    @property
    def ram_gib_per_gpu(self) -> int:
        """The RAM beside each GPU; 0 where none is given."""
        return int((self.memory or "0").removesuffix("Gi")) // (self.gpus or 1)

    @property
    def price(self) -> float:
        """The price of a GPU, or of a machine with cores, for an hour; 0 where none is known."""
        return self.gpu_kind.price if self.price_per_hour is None else self.price_per_hour

    def billed_units(self, replicas: Mapping[str, int]) -> int:
        """Return how many GPUs the replicas fill; 1 for a machine with cores."""
        if self.cores is not None:
            return 1
        return count_gpus([self.stages[stage].gpus for stage, count in replicas.items() for _ in range(count)])


class Monolith(Strict):
    """One GPU that holds all stages and makes one video at a time, for comparison."""

    accelerator: str
    price_per_hour: Price
    memory_gb: float | None = Field(default=None, gt=0)
    speed: float = Field(default=1.0, gt=0)


class StartCache(Strict):
    """The claim of a volume that many pods can write, and how much of it their converted weights may take."""

    claim: str = Field(min_length=1)
    gigabytes: int = Field(ge=1)


class Cache(Strict):
    """A volume for what pods fetch from the hub. Unless all are on `one_node`, it is ReadWriteMany."""

    gigabytes: int = Field(ge=1)
    storage_class: str | None = None
    one_node: bool = False


class Pools(Strict):
    """The content of pools.yaml.

    `models` is the claim of the volume that all pods mount at /models. `runtime_class` is the RuntimeClass of pods with GPUs.
    """

    source: str = ""
    pools: tuple[Pool, ...] = Field(min_length=1)
    monolith: Monolith | None = None
    models: str | None = None
    cache: Cache | None = None
    start_cache: StartCache | None = None
    runtime_class: str | None = Field(default=None, min_length=1)

    @model_validator(mode="after")
    def _have_each_stage_once(self) -> "Pools":
        stages = [stage for pool in self.pools for stage in pool.stages]
        if twice := next((stage for stage in stages if stages.count(stage) > 1), None):
            raise ValueError(f"stage {twice} is in two pools; keep it in one")
        names = [pool.name for pool in self.pools]
        if twice := next((name for name in names if names.count(name) > 1), None):
            raise ValueError(f"two pools are named {twice}; give each its own name")
        return self

    def of(self, stage: str) -> Pool:
        """Return the pool of a stage. Raises InvalidRequestError when it has none."""
        if (found := next((pool for pool in self.pools if stage in pool.stages), None)) is None:
            raise InvalidRequestError(
                f"pools: no pool has stage {stage}, and the traffic needs it; add it to the stages of one of {self._names}", field="pools"
            )
        return found

    def resources_of(self, stage: str) -> ReplicaResources:
        return self.of(stage).stages[stage]

    @property
    def _names(self) -> str:
        return ", ".join(pool.name for pool in self.pools)


def parse_gpus(text: str) -> tuple[Pool, ...]:
    """Return a pool for each part of a text such as `H100:8,L4:2@0.80`. Raises InvalidRequestError."""
    named: list[tuple[str, int, float | None]] = []
    for part in text.split(","):
        found = GPUS_OPTION.fullmatch(part.strip())
        if found is None or (not found["count"] and STRAY_COUNT.search(found["card"])):
            way_out = "write CARD:COUNT or CARD:COUNT@PRICE, such as H100:8,L4:2@0.80"
            raise InvalidRequestError(f"--gpus has {part!r}; {way_out}", field="gpus")
        price = float(found["price"]) if found["price"] else None
        named.append((found["card"].strip(), int(found["count"] or 1), price))
    return _pools_named(named)


def _pools_named(named: Sequence[tuple[str, int, float | None]]) -> tuple[Pool, ...]:
    """Return a pool for each accelerator with its count and price."""
    pools: list[Pool] = []
    names = Counter[str]()
    for accelerator, count, price in named:
        gpu = find_gpu(accelerator)
        title = gpu.timing_key if gpu.tflops and gpu.measured is None else gpu.name
        name = "-".join(re.findall(r"[a-z0-9]+", title.lower())) or "card"
        names[name] += 1
        pool = Pool(
            name=name if names[name] == 1 else f"{name}-{names[name]}",
            accelerator=accelerator,
            gpus=1,
            max=count,
            price_per_hour=price,
        )
        pools.append(pool)
    return tuple(pools)


def pools_of(gpus: Sequence[GPUKind]) -> tuple[Pool, ...]:
    """Return a pool for each kind among a machine's GPUs, in the order of their first ones."""
    named: list[tuple[str, int, float | None]] = []
    for gpu, count in Counter(gpus).items():
        name = re.sub("[,:@]", " ", gpu.name)
        named.append((gpu.report or f"{name} {gpu.memory_gb:g}GB", count, None))
    return _pools_named(named)


def with_gpus(pools: Sequence[Pool]) -> list[Pool]:
    """Return the pools that have GPUs. Raises InvalidRequestError if none has."""
    if found := [pool for pool in pools if pool.max_gpus]:
        return found
    way_out = "give one an accelerator, or name the GPUs as in --gpus H100:8"
    raise InvalidRequestError(f"pools: no pool has a GPU; {way_out}", field="pools")


def count_gpus(fractions: Sequence[float]) -> int:
    """Return how many GPUs these fractions fill, packing the largest first. Requests for whole GPUs share nothing."""
    whole = sum(round(fraction) for fraction in fractions if fraction >= 1)
    parts = sorted((fraction for fraction in fractions if fraction < 1), reverse=True)
    gpus_by_free: dict[float, int] = {}  # the number of GPUs by their free fraction
    for fraction in parts:
        fullest = min((free for free in gpus_by_free if free >= fraction - EPSILON), default=None)
        if fullest is not None:
            gpus_by_free[fullest] -= 1
            if not gpus_by_free[fullest]:
                del gpus_by_free[fullest]
        left = round((1.0 if fullest is None else fullest) - fraction, 9)
        gpus_by_free[left] = gpus_by_free.get(left, 0) + 1
    return whole + sum(gpus_by_free.values())


def hourly_cost(pools: Sequence[Pool], replicas: Mapping[str, int]) -> float:
    """Return the cost of all pools per hour, for these replicas of each stage."""
    used = [pool for pool in pools if pool.stages]
    return sum(pool.price * pool.billed_units({stage: replicas.get(stage, 0) for stage in pool.stages}) for pool in used)


def fewest_replicas(load: float) -> int:
    """Return the fewest replicas for a load in seconds of work per second."""
    return max(math.ceil(load - EPSILON), 1)
