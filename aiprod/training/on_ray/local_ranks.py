"""Connect Ray Train's workers on one machine through a file, without a port that another machine or user could reach.

Ray's own backend starts torch's TCPStore, which listens on all addresses and asks for no token.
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

_TorchBackend: Any = TorchConfig().backend_cls


@dataclass
class LocalTorchConfig(TorchConfig):
    """Configures workers that rendezvous through a file in `folder`, which must be on this machine's own disk."""

    folder: Path = Path()

    @property
    def backend_cls(self) -> Any:
        return _LocalBackend


class _LocalBackend(_TorchBackend):
    def on_start(self, worker_group: Any, backend_config: LocalTorchConfig) -> None:
        file = backend_config.folder / uuid4().hex  # a lost group leaves its own behind
        count = len(worker_group)
        ray.get([worker_group.execute_single_async(rank, _join, backend_config, file, rank, count) for rank in range(count)])


def _join(config: LocalTorchConfig, file: Path, rank: int, count: int) -> None:
    keep_on_loopback()
    os.environ.update(dict.fromkeys(("RANK", "LOCAL_RANK"), str(rank)))
    os.environ.update(dict.fromkeys(("WORLD_SIZE", "LOCAL_WORLD_SIZE"), str(count)))
    store = dist.FileStore(str(file), count)  # pyright: ignore[reportPrivateImportUsage]  # public by PyTorch's documentation
    timeout = timedelta(seconds=config.timeout_s)
    store.set_timeout(timeout)
    dist.init_process_group(config.backend, store=store, rank=rank, world_size=count, timeout=timeout)
