"""Run one forward pass through a modular model's transformer blocks, sharded among ranks or skipped by the block cache.

All ranks compute the few layers outside the blocks for all tokens. So every rank has a request's whole block cache
(`stages/block_cache.py`), and the request can continue on other ranks.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import islice
from typing import Any, Protocol

import torch.distributed as dist
from torch import Tensor

from aiprod_components.architectures.hf.routed_blocks import RoutedBlocks
from aiprod_components.architectures.hf.token_shards import Shards, check_heads
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.stages.block_cache import BlockRunner


class Speedups(Protocol):
    """A model's optional speed-ups: fused blocks, sparse attention and sequence parallelism.

    The model's `transformer_blocks` must take positional arguments only, the first of which is the single token
    tensor.
    """

    def fuse_blocks(self, transformer: Any) -> None:
        """Replace a transformer's blocks with fused ones. Call this before it is placed on a device."""
        ...

    def attend_sparsely(self, transformer: Any, sparsity: float) -> None:
        """Switch the blocks, fused or not, to sparse attention, using their gate layers."""
        ...

    def begin_pass(self, transformer: Any, values: Values, *, grid: tuple[int, ...]) -> None:
        """Tell the blocks the token layout of the next pass, from the loop's values and the video's frames x height x width."""
        ...

    def shard_attention(self, block: Any, shards: Shards) -> None:
        """Let a block, fused or not, attend to the tokens of all ranks."""
        ...

    def shard_arguments(self, shards: Shards, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return a block's arguments other than the tokens, with the per-token ones cut to this rank's shard."""
        ...


class Passes:
    """Runs the forward passes of a transformer that is already on its device."""

    def __init__(self, transformer: Any, speedups: Speedups) -> None:
        self._transformer = transformer
        self._speedups = speedups
        self._heads: int = transformer.config.num_attention_heads
        self._shards: Shards | None = None
        if not isinstance(transformer.transformer_blocks, RoutedBlocks):  # two served models may share a transformer
            transformer.transformer_blocks = RoutedBlocks(transformer.transformer_blocks)
        self._blocks: RoutedBlocks = transformer.transformer_blocks

    def share(self, group: dist.ProcessGroup) -> None:
        """Compute only this rank's shard from now on. Raises ConfigError unless the number of ranks divides the attention heads."""
        check_heads(self._heads, ranks=group.size())
        self._shards = Shards(group)
        for block in self._blocks:
            self._speedups.shard_attention(block, self._shards)

    @contextmanager
    def making(self, runner: BlockRunner, values: Values, *, grid: tuple[int, ...]) -> Iterator[None]:
        """Inside this context, the transformer's loop over its blocks is replaced by `_take`, which shards or skips them."""
        self._speedups.begin_pass(self._transformer, values, grid=grid)
        with self._blocks.routed(lambda blocks: iter([partial(self._take, runner, blocks)])):
            yield

    def _take(self, runner: BlockRunner, blocks: Iterator[Any], tokens: Tensor, *arguments: Any) -> Tensor:
        start = self._compute(islice(blocks, 1), tokens, arguments) if runner.threshold else tokens
        made = (self._compute(blocks, start, arguments),) if runner.choose_rows((tokens,), (start,)) else ()
        return runner.finish(made)[0]

    def _compute(self, blocks: Iterator[Any], tokens: Tensor, arguments: tuple[Any, ...]) -> Tensor:
        if (shards := self._shards) is not None:
            shards.divide(tokens.shape[1])
            tokens = shards.of(tokens, dim=1)
            arguments = self._speedups.shard_arguments(shards, arguments)
        for block in blocks:
            tokens = block(tokens, *arguments)
        return tokens if shards is None else shards.all_tokens(tokens)
