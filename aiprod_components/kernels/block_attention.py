"""Compute block-sparse attention: each block of queries attends only to selected blocks of keys. Each head has its own selection.

PyTorch's FlexAttention can do this only when compiled, which would delay a request. Uncompiled, it ignores the selection of blocks.
"""

from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, Int
from torch import Tensor

from aiprod_components.kernels.fused import DrawRandom, fused

Heads = Float[Tensor, "B N H D"]  # batch x tokens x heads x head width

KEY_BLOCK = 64  # keys per key block; a block with fewer keys is padded
HEAD_WIDTH = 128  # head width of the trial inputs, as in Wan


# The `_*_trial` functions build test arguments for `attend_blocks`, on which its Triton kernel is checked (see `fused.py`).
# `randn(*shape)` returns a random tensor. `topk(2)` of such a tensor picks two random key blocks for each query block.
# The size that the caller chooses is the batch size, because the check of large inputs (`large_kernels.py`) recomputes a few
# slices of that dimension alone. Tokens cannot be recomputed alone, since they attend to each other.
def _padded_trial(randn: DrawRandom, batch_size: int) -> tuple[Any, ...]:
    """Return a case with three padded key blocks of 64, 4 and 48 keys. Each query block attends to two of them."""
    q, k, v = (randn(batch_size, 3 * KEY_BLOCK, 1, HEAD_WIDTH) for _ in range(3))
    chosen = randn(batch_size, 1, 3, 3).topk(2).indices  # 1 head, 3 query blocks, 3 key blocks
    sizes = torch.tensor([KEY_BLOCK, 4, 48], device=q.device)
    queries_per_block = KEY_BLOCK
    return q, k, v, chosen, sizes, queries_per_block


def _short_block_trial(randn: DrawRandom, batch_size: int) -> tuple[Any, ...]:
    """Return a case whose sequence length is no multiple of the block size, so that the last blocks have only 9 tokens."""
    q, k, v = (randn(batch_size, 2 * KEY_BLOCK + 9, 2, HEAD_WIDTH) for _ in range(3))
    chosen = randn(batch_size, 2, 2, 3).topk(2).indices  # 2 heads, 2 query blocks, 3 key blocks
    sizes = torch.tensor([KEY_BLOCK, KEY_BLOCK, 9], device=q.device)
    queries_per_block = 2 * KEY_BLOCK
    return q, k, v, chosen, sizes, queries_per_block


@fused("triton_block_attention", _padded_trial, _short_block_trial)
def attend_blocks(q: Heads, k: Heads, v: Heads, chosen: Int[Tensor, "B H M C"], sizes: Int[Tensor, " K"], queries_per_block: int) -> Heads:
    """Attend from each block of queries to the key blocks that are chosen for it.

    - `chosen` holds indices of key blocks, as batch x heads x query blocks x chosen blocks.
    - `sizes` has the number of real keys in each key block, at least one. The rest of the block is padding.
    - `queries_per_block` is the number of consecutive tokens in a query block.

    The last query block and the last key block may be shorter than the others.
    """
    batch_size, tokens, heads, _ = q.shape
    q, k, v = _as_blocks(q, queries_per_block), _as_blocks(k, KEY_BLOCK), _as_blocks(v, KEY_BLOCK)
    is_key = torch.arange(KEY_BLOCK, device=q.device) < sizes[:, None]  # key blocks x KEY_BLOCK; false for padding
    batch_index = torch.arange(batch_size, device=q.device)[:, None, None, None]
    head_index = torch.arange(heads, device=q.device)[:, None, None]

    def attend(own: Tensor, blocks: Tensor) -> Tensor:
        """Attend from some query blocks (`own`) to their chosen key blocks, whose indices are `blocks`."""
        # Gather the chosen blocks into one sequence of keys per query block. Each (head, query block) pair then acts as a head.
        keys, values = (each[batch_index, head_index, blocks].flatten(3, 4).flatten(1, 2) for each in (k, v))
        mask = is_key[blocks].flatten(3).flatten(1, 2)[:, :, None]
        return F.scaled_dot_product_attention(own.flatten(1, 2), keys, values, attn_mask=mask).unflatten(1, (heads, -1))

    # Gathering copies keys. So take only so many query blocks at once that the copies are no larger than `k`.
    at_once = len(sizes) // chosen.shape[3]
    parts = [attend(*each) for each in zip(q.split(at_once, dim=2), chosen.split(at_once, dim=2), strict=True)]
    return rearrange(torch.cat(parts, dim=2), "b h m n d -> b (m n) h d")[:, :tokens]


def _as_blocks(x: Heads, size: int) -> Float[Tensor, "B H _ _ D"]:
    return rearrange(F.pad(x, (0, 0, 0, 0, 0, -x.shape[1] % size)), "b (m n) h d -> b h m n d", n=size)
