"""Run requests as jobs through a real dispatcher and a real replica on the pretend device, without a cluster, and report the outcomes.

Import it in a process of its own, as the pretend device needs. The weights of tiny models are smaller than what they compute with, so
their networks carry `BALLAST`, which gives them the proportions of published ones.
"""

import asyncio
import gc
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import torch

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.errors import CheckpointError
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.stages import stages_of
from deployments.config.settings import ApiArgs, FamilyArgs, SharedArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.jobs.records import Job, NewJob
from deployments.replica import replica as staging
from deployments.replica.replica import Replica, SharedReplica, StageReplica
from testbed.pretend_device import MEMORY, PRETEND
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.components.stages import on_a_device  # it lets the device compute as the CPU does
from tests.support.deployments.stages_here import ended

ROOMY = 2**40
BALLAST = {"text_encoder": 40_000_000, "transformer": 60_000_000, "vae": 5_000_000}  # bytes
Request = tuple[str, Mapping[str, Any]]  # a model, and the fields


@dataclass(frozen=True)
class Outcome:
    """The ended jobs; the bytes on the card after the start, and those that are live and reserved at the end."""

    jobs: list[Job]
    weights: int
    live: int
    reserved: int
    swaps: int

    @property
    def frames(self) -> list[Any]:
        return [job.error or (job.output or {})["frames_digest"] for job in self.jobs]


def make(
    families: Sequence[FamilyArgs],
    requests: Sequence[Request],
    *,
    limit: int = ROOMY,
    slots: int = 4,
    pools: bool = False,
    is_full_for_loras: bool = False,
    **config: Any,
) -> Outcome:
    """Make all requests, which wait in the queue when the dispatcher starts. With `pools` each stage has its own replica."""
    torch.set_num_threads(1)
    gc.collect()
    before, MEMORY.limit = MEMORY.live, MEMORY.live + limit  # what earlier tests of this process have left
    MEMORY.empty_cache()
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as data:
        if is_full_for_loras:  # where any error counts as the file's fault
            patch.setattr(DiffusersFamily, "load_lora", _load_too_large_lora)
        made = asyncio.run(_make(families, requests, patch, Path(data), slots=slots, pools=pools, config={"batch": 1, **config}))
    return replace(made, **{name: getattr(made, name) - before for name in ("weights", "live", "reserved")})


def load_with_ballast(family: FolderFamily, name: str, **options: Any) -> Any:
    network = on_a_device.load_aligned(family, name, **options)
    network.register_buffer("ballast", torch.empty(BALLAST.get(name, 0), dtype=torch.uint8), persistent=False)
    return network


def _load_too_large_lora(family: DiffusersFamily, file: Path) -> None:
    limit, MEMORY.limit = MEMORY.limit, 0
    try:
        torch.ones(1, device=PRETEND)
    except RuntimeError as error:
        raise CheckpointError(f"{file} is no LoRA of this model") from error
    finally:
        MEMORY.limit = limit


async def _make(
    families: Sequence[FamilyArgs],
    requests: Sequence[Request],
    patch: pytest.MonkeyPatch,
    data: Path,
    *,
    slots: int,
    pools: bool,
    config: Any,
) -> Outcome:
    patch.setattr(staging, "granted_device", lambda: PRETEND)
    patch.setattr(FolderFamily, "load", load_with_ballast)
    built = {args.name: args.make() for args in families}
    cluster = ServeStandIn()
    loop = asyncio.get_running_loop()
    shared = None if pools else SharedReplica(SharedArgs(families=list(families)), cluster)
    replicas: dict[tuple[str, str], Replica] = {
        (args.name, stage): shared or StageReplica(args, stage, cluster) for args in families for stage in stages_of(built[args.name])
    }
    for replica in set(replicas.values()):
        await replica.reconfigure(config)
    weights = MEMORY.live
    if shared is None:
        for (family, stage), replica in replicas.items():
            cluster.deployment(family, stage).start(replica, loop)
    else:
        (deployment,) = {cluster.share(name, stages_of(family)) for name, family in built.items()}
        deployment.start(shared, loop)
    dispatcher = Dispatcher(ApiArgs(families=list(families), data=str(data)), cluster=cluster)
    cluster.dispatchers.start(dispatcher, loop)
    ids = list[str]()
    for number, (model, fields) in enumerate(requests):
        request = parse_request(fields, family=built[model])
        job = NewJob(f"video_{number:032x}", "a", model, request.pipeline, dump_request(request)[0], {}, 1.0, 0)
        ids.append(dispatcher.storage.jobs.create(job)[0].id)
    await dispatcher.reconfigure({"slots": slots, "lease_seconds": 600})
    jobs = [await ended(dispatcher, each, seconds=600) for each in ids]
    await dispatcher.__del__()
    for replica in set(replicas.values()):
        await replica.reconfigure(config)  # which waits for its thread
    cluster.shutdown()
    return Outcome(jobs, weights, MEMORY.live, MEMORY.reserved, 0 if shared is None else await shared.swaps())
