"""Let Ray Train's workers on one machine find each other through a file, so that no port is open to other machines or users.

Ray's own backend starts torch's TCPStore, which listens on all addresses and has no authentication.
"""

import os
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any
from uuid import uuid4

import ray
import torch.distributed as dist
from ray.train.torch import TorchConfig

from aiprod_components.stages.distributed.rank_group import keep_on_loopback

_TorchBackend: Any = TorchConfig().backend_cls  # Ray's backend class, which has no public name


@dataclass
class LocalTorchConfig(TorchConfig):
    """Configures workers that rendezvous through a file in `folder`, which must be on this machine's own disk."""

    folder: Path = Path()

    @property
    def backend_cls(self) -> Any:
        return _LocalBackend


class _LocalBackend(_TorchBackend):
    """Starts torch's process group with a FileStore instead of a TCPStore."""

    def on_start(self, worker_group: Any, backend_config: LocalTorchConfig) -> None:
        file = backend_config.folder / uuid4().hex  # a new name, since a group that failed leaves its file behind
        count = len(worker_group)
        ray.get([worker_group.execute_single_async(rank, _join, backend_config, file, rank, count) for rank in range(count)])


def _join(config: LocalTorchConfig, file: Path, rank: int, count: int) -> None:
    """Join the process group of `count` workers. This runs in each worker."""
    keep_on_loopback()
    os.environ.update(dict.fromkeys(("RANK", "LOCAL_RANK"), str(rank)))
    os.environ.update(dict.fromkeys(("WORLD_SIZE", "LOCAL_WORLD_SIZE"), str(count)))
    store = dist.FileStore(str(file), count)  # pyright: ignore[reportPrivateImportUsage]  # public by PyTorch's documentation
    timeout = timedelta(seconds=config.timeout_s)
    store.set_timeout(timeout)
    dist.init_process_group(config.backend, store=store, rank=rank, world_size=count, timeout=timeout)
