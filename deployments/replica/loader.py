"""Load the stages of a replica before it is ready."""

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
    """Load each stage in the compute thread.

    If `config` names other weights, load those directly, instead of the family's first.
    """
    config = config or StageConfig()
    granted = thread.submit(torch.get_num_threads).result()  # Ray sets PyTorch's thread count to the replica's CPUs
    # Loading may use more threads than that. The count is restored afterwards.
    thread.submit(_use_threads, max(granted, _configured_threads(config, gpu)))
    for stage in stages:
        with reporting_progress():
            call_with_retries(partial(_load, stage, config.weights, thread=thread, gpu=gpu))
    thread.submit(_use_threads, granted).result()


def _configured_threads(config: StageConfig, gpu: GPU) -> int:
    """Return the number of PyTorch threads that the config allows for loading."""
    if config.threads != "auto":
        return config.threads
    # On a CPU, the compute thread lowers its priority after loading. Threads that it started before would not inherit that.
    return 1 if gpu.is_cpu else usable_cores()


def _use_threads(count: int) -> None:
    if count != torch.get_num_threads():  # each change empties a cache of oneDNN's kernels
        torch.set_num_threads(count)


def _load(stage: SwappableStage, weights: str | None, *, thread: StageThread, gpu: GPU) -> None:
    """Load one stage, and announce its start and its end. Raises DeviceMemoryError if the weights do not fit."""
    log.info("stage %s/%s is loading", stage.family.name, stage.name)
    shown_name = f"{stage.family.name}/{stage.name}"
    send_event(StageState(shown_name, is_ready=False))
    prepared = stage.prepare(weights)
    gpu.add(stage.stage_id, lambda: stage.stage)
    # In the stage's own thread, since another would start a second OpenMP pool.
    loaded = thread.submit(gpu.load, stage.stage_id, partial(stage.load, prepared, weights))
    # Compute and cache the fingerprints now. Hashing the files on first use would delay the replica's health checks.
    _ = prepared.fingerprint, stage.family.fingerprint
    if is_out_of_memory(error := loaded.exception()):
        raise load_out_of_memory_error(stage.family, stage.name) from error
    loaded.result()
    log.info("stage %s/%s is ready", stage.family.name, stage.name)
    send_event(StageState(shown_name, is_ready=True))
