"""Compute the sparse self-attention that some Wan models are trained for.

There are two methods: Video Sparse Attention (VSA, https://arxiv.org/abs/2505.13389) and Sparse-Linear Attention
(SLA, https://arxiv.org/abs/2509.24006). Both compute exact attention only for the key blocks whose means match a
query block best, and add a learned estimate for the other keys. Both compute each head independently, so ranks can
divide the heads.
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
    """SLA: a block is a run of consecutive tokens, and the estimate is linear attention over all tokens, then a projection.

    The methods are those of VSA's `TiledAttention`. `attn` is diffusers' attention module.
    """

    def __init__(self, sparsity: float) -> None:
        self._density = round(1 - sparsity, 9)  # rounded, since 1 - 0.9 is below 0.1 in floating point, which would lose a block

    def begin(self, grid: tuple[int, ...], device: torch.device) -> None:
        pass  # unlike VSA, SLA does not depend on the shape of the token grid

    def project(self, attn: Any, tokens: Float[Tensor, "B N W"]) -> tuple[Heads, ...]:
        """Return no extra inputs for `attend`. VSA returns its gate here."""
        return ()

    @torch.compiler.disable
    def attend(self, attn: Any, q: Heads, k: Heads, v: Heads) -> Heads:
        sizes = _count_tokens(k, KEY_BLOCK)
        query_means = _average_blocks(q, SLA_QUERIES_PER_BLOCK, _count_tokens(q, SLA_QUERIES_PER_BLOCK))
        key_means = _average_blocks(k, KEY_BLOCK, sizes)
        chosen = choose_blocks(query_means, key_means, count=int(self._density * len(sizes)))
        estimate = attn.proj_l(_attend_linearly(q, k, v))
        return attend_blocks(q, k, v, chosen, sizes, SLA_QUERIES_PER_BLOCK) + estimate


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
