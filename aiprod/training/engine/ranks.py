"""Coordinate the ranks of a distributed run with torch.distributed: DDP, FSDP and a few collectives.

The clips of a training step are divided among the ranks, and the ranks' gradients are summed. Any division gives the same
sum, so a run's result does not depend on the number of ranks. In a single process, the collectives do nothing.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from typing import Any, cast

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch.nn.parallel import DistributedDataParallel

from aiprod_components.devices.cores import cap_threads


def count_ranks() -> int:
    return dist.get_world_size() if dist.is_available() and dist.is_initialized() else 1


def own_rank() -> int:
    return dist.get_rank() if count_ranks() > 1 else 0


def is_rank_zero() -> bool:
    """Return whether this is rank 0, which writes the run's files."""
    return own_rank() == 0


def own_shard[T](items: Sequence[T]) -> Sequence[T]:
    """Return this rank's shard of the items."""
    return items[own_rank() :: count_ranks()]


def wait_for_all() -> None:
    if count_ranks() > 1:
        dist.barrier()


def broadcast_decision(decision: bool, *, device: torch.device) -> bool:
    """Return rank 0's `decision` on every rank. Use it for decisions that could differ between ranks, such as those based on a clock."""
    if count_ranks() == 1:
        return decision
    flag = torch.tensor(int(decision), device=device)
    dist.broadcast(flag, src=0)
    return bool(flag.item())


def set_threads(threads: int) -> None:
    """Set this rank's number of CPU threads. `threads` is the total, which the ranks on this machine divide equally."""
    ranks_here = int(os.environ.get("LOCAL_WORLD_SIZE", "1"))
    torch.set_num_threads(max(cap_threads(threads) // ranks_here, 1))


def all_gather_items[T](items: Sequence[T]) -> list[T]:
    """Gather the items of all ranks into one list, on every rank. The items must be small and picklable."""
    if count_ranks() == 1:
        return list(items)
    lists: list[Any] = [None] * count_ranks()
    dist.all_gather_object(lists, items)
    return [item for each in lists for item in each]


def all_reduce_sum(tensor: Tensor) -> None:
    """Replace a tensor by its sum over all ranks."""
    if count_ranks() > 1:
        dist.all_reduce(tensor)


@torch.no_grad()
def broadcast_weights(network: nn.Module) -> None:
    """Give all ranks the first one's weights and buffers."""
    for tensor in network.state_dict().values() if count_ranks() > 1 else ():
        dense = tensor.contiguous()
        dist.broadcast(dense, src=0)
        tensor.copy_(dense)


class _LossModule(nn.Module):
    """Runs a loss function as its forward pass, so that DDP can wrap the trained parameters alone, such as a network's adapters."""

    def __init__(self, trained: nn.Module) -> None:
        super().__init__()
        self.trained = trained

    def forward(self, compute: Callable[[], Tensor]) -> Tensor:
        return compute()


class Gradients:
    """Adds up the gradients of all ranks' losses, by DDP. Those of sharded weights are added up by FSDP."""

    def __init__(self, trained: nn.Module) -> None:
        self._parallel = None
        if count_ranks() > 1 and not any(map(is_sharded, trained.parameters())):
            self._parallel = DistributedDataParallel(
                _LossModule(trained), init_sync=False, broadcast_buffers=False, find_unused_parameters=True, gradient_as_bucket_view=True
            )

    def add(self, compute: Callable[[], Tensor], *, is_last: bool) -> None:
        """Compute a loss, and add its gradients. With the last of a step they are exchanged, during its backward pass."""
        if self._parallel is None:
            compute().backward()
            return
        with nullcontext() if is_last else self._parallel.no_sync():
            (self._parallel(compute) * count_ranks()).backward()  # DDP takes the mean


def shard(network: nn.Module, blocks: Iterable[nn.Module]) -> None:
    """Keep a part of the network's weights on each rank, and gather those of a block while it computes (FSDP2)."""
    from torch.distributed.fsdp import FSDPModule, fully_shard

    for block in blocks:
        fully_shard(block)
    fully_shard(network)
    for module in network.modules():
        if isinstance(module, FSDPModule):
            module.set_gradient_divide_factor(1.0)  # each rank's loss is already its part of the step's
            module.set_force_sum_reduction_for_comms(True)  # gloo has no other


def gather_full_tensor(tensor: Any) -> Tensor:
    """Return a sharded tensor whole and in RAM, and any other as it is. All ranks must ask."""
    return tensor.full_tensor().cpu() if is_sharded(tensor) else tensor


def sharded_like(saved: Tensor, like: Any) -> Tensor:
    """Shard a tensor of a checkpoint as `like` is. For one on the meta device, return an empty one, which the saved shards will fill."""
    if saved.is_meta:
        return torch.empty_like(like, dtype=saved.dtype)
    if not is_sharded(like) or saved.shape != like.shape:  # an optimizer counts steps in a tensor without dimensions
        return saved
    from torch.distributed.tensor import distribute_tensor

    return distribute_tensor(saved.to(like.device), like.device_mesh, like.placements)


def without_shards(state: Any) -> Any:
    """Return nested values with tensors on the meta device in place of sharded ones."""
    if isinstance(state, Mapping):
        return {key: without_shards(value) for key, value in cast(Mapping[Any, Any], state).items()}
    if isinstance(state, list):
        return [without_shards(value) for value in cast(list[Any], state)]
    return torch.empty(state.shape, dtype=state.dtype, device="meta") if is_sharded(state) else state


def is_sharded(value: Any) -> bool:
    return hasattr(value, "full_tensor")  # a DTensor, whose import takes longer than many a process needs
