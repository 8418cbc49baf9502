"""Load the weights of a replica's stages while the replica starts."""

from collections.abc import Sequence
from functools import partial

import torch

from aiprod_components.devices.cores import usable_cores
from aiprod_components.devices.out_of_memory import is_out_of_memory
from deployments.config.settings import StageConfig
from deployments.local.start_progress import reporting_progress
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.gpu.out_of_memory import load_out_of_memory_error
from deployments.replica.gpu.residency import GPU
from deployments.replica.weight_swap import SwappableStage
from deployments.server_events import StageState, send_event
from deployments.start_retries import call_with_retries
from deployments.telemetry.logs import logger

log = logger(__name__)


def load_stages(stages: Sequence[SwappableStage], config: StageConfig | None, *, thread: StageThread, gpu: GPU) -> None:
    """Load each stage in `thread`, the replica's compute thread.

    If `config` names other weights than the family's own, only those are loaded.
    """
    config = config or StageConfig()
    granted_threads = thread.submit(torch.get_num_threads).result()  # Ray sets PyTorch's thread count to the replica's CPUs
    # The config may allow more threads for loading than Ray has granted. The count is restored afterwards.
    loading_threads = max(granted_threads, _configured_threads(config, gpu))
    thread.submit(_use_threads, loading_threads)
    for stage in stages:
        with reporting_progress():  # shows that the server's start is still advancing
            call_with_retries(partial(_load, stage, config.weights, thread=thread, gpu=gpu))
    thread.submit(_use_threads, granted_threads).result()


def _configured_threads(config: StageConfig, gpu: GPU) -> int:
    """Return the number of PyTorch threads that the config allows for loading."""
    if config.threads != "auto":
        return config.threads
    # On a CPU, start no extra threads yet. The compute thread lowers its priority after loading, and only threads that it
    # starts later inherit the lower priority.
    return 1 if gpu.is_cpu else usable_cores()


def _use_threads(count: int) -> None:
    if count != torch.get_num_threads():  # each change empties a cache of oneDNN's kernels
        torch.set_num_threads(count)


def _load(stage: SwappableStage, weights: str | None, *, thread: StageThread, gpu: GPU) -> None:
    """Load one stage, and announce its start and its end. Raises DeviceMemoryError if the weights do not fit."""
    log.info("stage %s/%s is loading", stage.family.name, stage.name)
    shown_name = f"{stage.family.name}/{stage.name}"
    send_event(StageState(shown_name, is_ready=False))
    prepared = stage.prepare(weights)  # checks the weights, and returns a copy of the family that uses them
    gpu.add(stage.stage_id, lambda: stage.stage)
    # Load in the compute thread, since PyTorch would start a second OpenMP pool for any other thread.
    loaded = thread.submit(gpu.load, stage.stage_id, partial(stage.load, prepared, weights))
    # Compute and cache the fingerprints now. Hashing the files on first use would delay the replica's health checks.
    _ = prepared.fingerprint, stage.family.fingerprint
    if is_out_of_memory(error := loaded.exception()):
        raise load_out_of_memory_error(stage.family, stage.name) from error
    loaded.result()
    log.info("stage %s/%s is ready", stage.family.name, stage.name)
    send_event(StageState(shown_name, is_ready=True))
