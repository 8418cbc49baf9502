"""Stand in for NCCL: ranks vote through gloo, hold as much memory as NCCL's buffers would take, and exchange only small tensors."""

from collections.abc import Callable
from functools import wraps
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.devices.vae_memory import nccl_buffer_bytes
from testbed.null_gpu.numbers import MAX_COPIED, Numbers

WITH_NVLINK = ("A100", "H100", "B200")
WORKING = ("__init__", "join", "add", "execute", "take_part")  # the methods of a rank that use its card

_broadcast = dist.broadcast
_init_process_group = dist.init_process_group
_buffers: dict[dist.ProcessGroup | None, Tensor] = {}


def stand_in_for_nccl(worker: type) -> None:
    """Replace the exchanges between cards, and give the null GPU's numbers to the `worker` of a rank, whose threads are Ray's."""
    exchanges = {
        "init_process_group": lambda _backend, **options: _init_process_group("gloo", **options),
        "broadcast": _broadcast_small,
        "all_to_all_single": lambda *_, group=None: _connect(group),
        "batch_isend_irecv": lambda _transfers: [],
    }
    for name, exchange in exchanges.items():
        setattr(dist, name, exchange)
    for name in WORKING:
        setattr(worker, name, _with_numbers(getattr(worker, name)))


def _connect(group: dist.ProcessGroup | None) -> None:
    if group not in _buffers:
        has_nvlink = any(name in torch.cuda.get_device_name() for name in WITH_NVLINK)
        size = nccl_buffer_bytes(dist.get_world_size(group), has_nvlink=has_nvlink)
        _buffers[group] = torch.empty(int(size), dtype=torch.uint8, device="cuda")


def _broadcast_small(tensor: Tensor, **options: Any) -> None:
    if tensor.is_cpu:
        _broadcast(tensor, **options)
    elif tensor.nbytes <= MAX_COPIED:
        on_host = tensor.cpu()
        _broadcast(on_host, **options)
        tensor.copy_(on_host)


def _with_numbers(method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    def run(*arguments: Any, **options: Any) -> Any:
        with Numbers():
            return method(*arguments, **options)

    return run
