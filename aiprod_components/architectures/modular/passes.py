"""Run a forward pass through the transformer blocks of a model that is served as a modular pipeline of diffusers.

This file adds two speed-ups to the pass. Sequence parallelism gives each rank a shard of the tokens. The block cache
(`stages/block_cache.py`) skips blocks, by reusing what they computed in an earlier pass.

Only the blocks are sharded: every rank computes the few other layers for all tokens. So every rank has a request's
complete block cache, and a preempted request can continue on other ranks.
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

    Each of the model's `transformer_blocks` must take positional arguments only. The first argument must be one tensor
    with all tokens.
    """

    def fuse_blocks(self, transformer: Any) -> None:
        """Replace a transformer's blocks with versions that use fused kernels. Call this before the transformer is on its device."""
        ...

    def attend_sparsely(self, transformer: Any, sparsity: float) -> None:
        """Switch the blocks, fused or not, to sparse attention. The weights must have the extra gate layers that it needs."""
        ...

    def begin_pass(self, transformer: Any, values: Values, *, grid: tuple[int, ...]) -> None:
        """Tell the blocks how the tokens of the next pass are arranged.

        `values` are the inputs of the pipeline's denoising loop, by name. `grid` is the latent video's frames, height and width.
        """
        ...

    def shard_attention(self, block: Any, shards: Shards) -> None:
        """Let a block, fused or not, attend to the tokens of all ranks."""
        ...

    def shard_arguments(self, shards: Shards, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        """Cut each argument that has a value per token to this rank's shard, and return all arguments.

        `arguments` are a block's arguments without the first one, which holds the tokens.
        """
        ...


class Passes:
    """Runs the forward passes of a transformer that is already on its device."""

    def __init__(self, transformer: Any, speedups: Speedups) -> None:
        self._transformer = transformer
        self._speedups = speedups
        self._heads: int = transformer.config.num_attention_heads
        self._shards: Shards | None = None  # None without sequence parallelism
        # `RoutedBlocks` lets this class take over the transformer's loop over its blocks.
        # The blocks may be wrapped already, because two served models can share a transformer.
        if not isinstance(transformer.transformer_blocks, RoutedBlocks):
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
            tokens = shards.local_shard(tokens, dim=1)
            arguments = self._speedups.shard_arguments(shards, arguments)
        for block in blocks:
            tokens = block(tokens, *arguments)
        return tokens if shards is None else shards.all_tokens(tokens)
