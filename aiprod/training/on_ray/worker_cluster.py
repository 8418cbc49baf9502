"""Connect to the Ray cluster for a command with `--workers`: the one that RAY_ADDRESS names, or a new one on this machine."""

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import ConfigError
from deployments.local.cluster import make_job_config, start_ray
from deployments.local.worker_errors import wait_for_worker
from deployments.ray_auth import refuse_open_cluster

# The command ends if workers die more often than this without making progress in between.
MAX_WORKER_FAILURES = 3
OBJECT_STORE_BYTES = 200_000_000  # size of Ray's object store in bytes; workers send almost nothing through it


def enter_directory(directory: Path) -> None:
    """Change a worker's working directory to `directory`, where the command was started, so that relative paths work.

    Raises ConfigError if the worker's node has no such directory.
    """
    if not directory.is_dir():
        raise ConfigError(f"a worker's node has no {directory}; start the command on a disk that all nodes mount at the same path")
    os.chdir(directory)


@contextmanager
def worker_cluster(workers: int, *, uses_gpu: bool) -> Iterator[None]:
    """Connect to the cluster at RAY_ADDRESS, or start a local cluster, for the duration of the `with` block.

    Raises ConfigError if the cluster at RAY_ADDRESS is open to anyone, or if the workers use GPUs and a local cluster has too few.
    """
    import ray

    with ExitStack() as stack:
        if "RAY_ADDRESS" in os.environ:
            refuse_open_cluster()
            with _keeping_sigterm():
                ray.init(job_config=make_job_config(), log_to_driver=False)  # workers' logs would clutter stdout
            stack.callback(ray.shutdown)
            yield  # GPUs are not counted here, since the cluster's autoscaler may add more
            return
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="aiprod-", ignore_cleanup_errors=True)))
        cpus = max(usable_cores(), workers)
        with _keeping_sigterm():
            logs = start_ray(folder, num_cpus=cpus, object_store_memory=OBJECT_STORE_BYTES, log_to_driver=False)
        stack.callback(ray.shutdown)
        if uses_gpu and (gpus := ray.cluster_resources().get("GPU", 0)) < workers:
            raise ConfigError(f"{workers} workers need {workers} GPUs, and this machine has {gpus:g}; lower --workers")
        wait_for_worker(logs)  # fails early, with the error from Ray's logs, if no worker process can start
        yield


@contextmanager
def _keeping_sigterm() -> Iterator[None]:
    """Restore the caller's handler of SIGTERM, which `ray.init` replaces in the main thread."""
    handler = signal.getsignal(signal.SIGTERM)
    yield
    if callable(handler) and signal.getsignal(signal.SIGTERM) is not handler:
        signal.signal(signal.SIGTERM, handler)
