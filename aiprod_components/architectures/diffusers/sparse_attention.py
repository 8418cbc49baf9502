"""Compute the sparse self-attention that some Wan models are trained for.

There are two methods: Video Sparse Attention (VSA, https://arxiv.org/abs/2505.13389) and Sparse-Linear Attention
(SLA, https://arxiv.org/abs/2509.24006). Both split the queries and the keys into blocks. For each query block, exact
attention covers only a few key blocks: those whose mean key best matches the block's mean query. A learned estimate
stands in for the other keys. Both methods compute each head independently, so ranks can divide the heads among them.
"""

from typing import Any

import torch
from jaxtyping import Float, Int
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.sparsity import SLA, VSA, SparseConfig
from aiprod_components.architectures.diffusers.wan_blocks import WanAttention
from aiprod_components.architectures.hf.tiled_attention import Means, TiledAttention, choose_blocks
from aiprod_components.kernels.block_attention import KEY_BLOCK, Heads, attend_blocks

SLA_QUERIES_PER_BLOCK = 128  # queries in a block
SLA_EPSILON = 1e-5  # the epsilon that SLA adds to the divisor of its linear attention


class SparseLinearAttention:
    """Computes SLA. Its blocks are runs of consecutive tokens. Its estimate is linear attention over all tokens, then a linear layer.

    This class has the same methods as `TiledAttention`, which computes VSA. `attn` is diffusers' attention module.
    """

    def __init__(self, sparsity: float) -> None:
        # The fraction of key blocks that get exact attention. It is rounded, since 1 - 0.9 is slightly below 0.1 in
        # floating point, which would lose a block.
        self._density = round(1 - sparsity, 9)

    def begin(self, grid: tuple[int, ...], device: torch.device) -> None:
        pass  # unlike VSA, SLA does not depend on the shape of the token grid

    def project(self, attn: Any, tokens: Float[Tensor, "B N W"]) -> tuple[Heads, ...]:
        """Return the extra inputs of `attend`, of which SLA has none. VSA has one: the gate that weights its estimate."""
        return ()

    @torch.compiler.disable
    def attend(self, attn: Any, q: Heads, k: Heads, v: Heads) -> Heads:
        key_block_sizes = _count_tokens(k, KEY_BLOCK)  # `KEY_BLOCK` tokens each, but the last block may be shorter
        query_means = _average_blocks(q, SLA_QUERIES_PER_BLOCK, _count_tokens(q, SLA_QUERIES_PER_BLOCK))
        key_means = _average_blocks(k, KEY_BLOCK, key_block_sizes)
        chosen = choose_blocks(query_means, key_means, count=int(self._density * len(key_block_sizes)))
        estimate = attn.proj_l(_attend_linearly(q, k, v))  # `proj_l` is the linear layer that SLA adds to the model
        return attend_blocks(q, k, v, chosen, key_block_sizes, SLA_QUERIES_PER_BLOCK) + estimate


ATTENTIONS = {VSA: TiledAttention, SLA: SparseLinearAttention}


def attend_sparsely(transformer: Any, sparse: SparseConfig) -> None:
    """Switch each self-attention layer to sparse attention. A transformer without the method's extra layers stays dense."""
    layers = [block.attn1 for block in transformer.blocks]
    if not hasattr(layers[0], sparse.method.layer):
        return
    attention = ATTENTIONS[sparse.method](sparse.sparsity)
    patch = transformer.config.patch_size

    def begin(_: nn.Module, __: Any, kwargs: dict[str, Any]) -> None:
        latents = kwargs["hidden_states"]
        token_grid = tuple(side // patch_side for side, patch_side in zip(latents.shape[2:], patch, strict=True))
        attention.begin(token_grid, latents.device)

    for layer in layers:
        layer.sparse = attention
        layer.set_processor(WanAttention())
    transformer.register_forward_pre_hook(begin, with_kwargs=True)


def _count_tokens(x: Heads, size: int) -> Int[Tensor, " _"]:
    """Return the length of each run of `size` tokens; the last may be shorter."""
    return torch.arange(x.shape[1], 0, -size, device=x.device).clamp(max=size)


def _average_blocks(x: Heads, size: int, counts: Int[Tensor, " _"]) -> Means:
    """Return the means of runs of `size` places, in float32. `counts` are their tokens."""
    whole = x.shape[1] // size
    sums = x[:, : whole * size].unflatten(1, (whole, size)).sum(dim=2, dtype=torch.float32)
    if whole < len(counts):
        sums = torch.cat([sums, x[:, whole * size :].sum(dim=1, keepdim=True, dtype=torch.float32)], dim=1)
    return sums.transpose(1, 2) / counts[:, None]


def _attend_linearly(q: Heads, k: Heads, v: Heads) -> Heads:
    q, k = q.softmax(dim=-1).transpose(1, 2), k.softmax(dim=-1).transpose(1, 2)
    weights = q @ k.sum(dim=2)[..., None]
    return (q @ (k.mT @ v.transpose(1, 2)) / (weights + SLA_EPSILON)).transpose(1, 2)
