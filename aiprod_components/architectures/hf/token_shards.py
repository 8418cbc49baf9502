"""Implement Ulysses sequence parallelism (https://arxiv.org/abs/2309.14509), which shards a forward pass's tokens among ranks.

For attention, the ranks exchange their shards, so that each rank has all tokens for some of the heads.
The lengths of the shards may differ by one token.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import torch
import torch.distributed as dist
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor

from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.kernels.graphs import depend_on, outside_graphs
from aiprod_components.stages.distributed.rank_votes import all_to_all
from aiprod_components.stages.distributed.subgroups import computing_subgroup

Rotation = tuple[Tensor, Tensor]  # the cosines and sines of the rotary position embedding (RoPE)


@dataclass
class Shards:
    """How the current pass's video tokens are sharded among the ranks. `sizes` has each rank's number of tokens."""

    group: dist.ProcessGroup
    sizes: list[int] = field(default_factory=list)

    @property
    def ranks(self) -> int:
        return self.group.size()

    @property
    def local_size(self) -> int:
        """This rank's number of tokens."""
        return self.sizes[self.group.rank()]

    def divide(self, tokens: int) -> None:
        """Begin a pass, and divide its tokens evenly. Raises InvalidRequestError when there are fewer tokens than ranks."""
        # A pass may run on only some of the replica's ranks, a "subgroup". The tokens are then divided among those ranks.
        if (subgroup := computing_subgroup()) is not None:
            self.group = subgroup.group
            subgroup.exchanges.begin_pass()
        if tokens < self.ranks:
            raise InvalidRequestError(f"{tokens} tokens are too few for {self.ranks} ranks to share; ask for a larger or a longer video")
        per_rank, remainder = divmod(tokens, self.ranks)
        self.sizes = [per_rank + (rank < remainder) for rank in range(self.ranks)]
        # A captured CUDA graph is valid only for one group and its shard sizes. So other values must get their own graphs.
        depend_on((id(self.group), *self.sizes))

    def local_shard(self, whole: Tensor, *, dim: int) -> Tensor:
        """Return this rank's shard of a tensor."""
        return whole.split(self.sizes, dim=dim)[self.group.rank()]

    def heads_of(self, whole: Float[Tensor, "B T H D"]) -> Float[Tensor, "B T h D"]:
        """Return this rank's h = H / ranks attention heads of a tensor of the shape batch x tokens x heads x width."""
        return whole.chunk(self.ranks, dim=2)[self.group.rank()]

    def over_all_tokens(self, attend: Callable[..., Tensor], *parts: Tensor) -> Tensor:
        """Call `attend` with this rank's heads of all tokens, and return the result for this rank's tokens.

        `parts` are the queries, keys and values of this rank's tokens.
        """
        if self.ranks == 1:
            return attend(*parts)
        # Queries, keys and values are exchanged as one tensor.
        return self.to_token_shards(attend(*self.to_head_shards(torch.cat(parts)).chunk(len(parts))))

    def to_head_shards(self, x: Float[Tensor, "B s H D"]) -> Float[Tensor, "B S h D"]:
        """Exchange this rank's tokens with all heads for all tokens with this rank's heads."""
        parts = rearrange(x, "b s (n h) d -> (n s) b h d", n=self.ranks)
        return rearrange(_exchange(self.group, parts, sent=[self.local_size] * self.ranks, received=self.sizes), "s b h d -> b s h d")

    def to_token_shards(self, x: Float[Tensor, "B S h D"]) -> Float[Tensor, "B s H D"]:
        """Exchange all tokens with this rank's heads for this rank's tokens with all heads."""
        parts = _exchange(self.group, rearrange(x, "b s h d -> s b h d"), sent=self.sizes, received=[self.local_size] * self.ranks)
        return rearrange(parts, "(n s) b h d -> b s (n h) d", n=self.ranks)

    def all_heads(self, x: Float[Tensor, "B T h D"]) -> Float[Tensor, "B T H D"]:
        parts = self._to_all(rearrange(x, "b t h d -> h b t d"), sizes=[x.shape[2]] * self.ranks)
        return rearrange(parts, "h b t d -> b t h d")

    def all_tokens(self, x: Float[Tensor, "B s C"]) -> Float[Tensor, "B S C"]:
        return rearrange(self._to_all(rearrange(x, "b s c -> s b c"), sizes=self.sizes), "s b c -> b s c")

    def _to_all(self, own: Tensor, *, sizes: list[int]) -> Tensor:
        """Concatenate every rank's shard. Unlike `all_gather` it supports shards of different sizes."""
        parts = repeat(own, "r ... -> (n r) ...", n=self.ranks)
        return _exchange(self.group, parts, sent=[own.shape[0]] * self.ranks, received=sizes)


# Compiled code would take memory for the exchange after the ranks have agreed.
@torch.compiler.disable()  # pyright: ignore[reportUntypedFunctionDecorator]
@outside_graphs
def _exchange(group: dist.ProcessGroup, parts: Tensor, *, sent: list[int], received: list[int]) -> Tensor:
    return parts if group.size() == 1 else all_to_all(group, parts, sent=sent, received=received)


def check_heads(heads: int, *, ranks: int) -> None:
    """Raise ConfigError when attention heads cannot be divided among so many ranks."""
    if heads % ranks:
        possible = [str(count) for count in range(1, heads + 1) if heads % count == 0]
        raise ConfigError(f"{heads} attention heads cannot be shared by {ranks} ranks; take {', '.join(possible)}")
