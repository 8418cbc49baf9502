"""Compute block-sparse attention with a Triton kernel. `block_attention.py` describes the operation.

One Triton program computes one block of queries for one head, with an online softmax in FP32.
"""
# Triton infers the types of a kernel's parameters.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# ruff: noqa: N803

import math
from typing import Any

import torch
import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from torch import Tensor

from aiprod_components.kernels.block_attention import KEY_BLOCK

MIN_WIDTH = 16  # the smallest dimension that Triton's matmul accepts
QUERIES_PER_WARP = 16  # queries per warp; a program gets as many warps as its query block needs


# The kernel's parameters:
#   q, k, v, out  tensors of the shape batch x `tokens` x `heads` x `WIDTH`
#   chosen        the key blocks that each query block attends to, as indices: batch x `heads` x `blocks` x `count`
#   sizes         the number of keys in each key block, at most `KEY_BLOCK`
#   blocks        the number of query blocks, each of `QUERIES` tokens
#   count         the number of key blocks that one query block attends to
#   scale         log2(e) / sqrt(WIDTH), because the softmax uses exp2 instead of exp
#   PADDED_WIDTH  `WIDTH`, rounded up to a size that Triton's matmul accepts
#   PRECISION     the `input_precision` of `tl.dot`
@triton.jit(do_not_specialize=["tokens", "heads", "blocks", "count"])
def _attend_blocks(
    q,
    k,
    v,
    out,
    chosen,
    sizes,
    tokens,
    heads,
    blocks,
    count,
    scale,
    WIDTH: tl.constexpr,
    PADDED_WIDTH: tl.constexpr,
    QUERIES: tl.constexpr,
    KEY_BLOCK: tl.constexpr,
    PRECISION: tl.constexpr,
):
    program = tl.program_id(0).to(tl.int64)  # indexes (batch row, head, query block), in the order of `chosen`
    first_query = program % blocks * QUERIES
    head = program // blocks % heads
    batch_row = program // blocks // heads
    start = (batch_row * tokens * heads + head) * WIDTH  # the offset of q[batch_row, 0, head, 0]
    stride = heads * WIDTH  # the distance between two tokens
    channel = tl.arange(0, PADDED_WIDTH)[None, :]
    query = tl.arange(0, QUERIES)[:, None]
    key = tl.arange(0, KEY_BLOCK)

    # The offsets of this program's queries, and the mask of those that exist.
    query_offsets = start + first_query * stride + (query * stride + channel)
    query_mask = (first_query + query < tokens) & (channel < WIDTH)
    queries = tl.load(q + query_offsets, mask=query_mask, other=0.0)
    # The online softmax keeps, for each query: the highest score so far, the sum of weights, and the weighted values.
    highest = tl.full([QUERIES], float("-inf"), tl.float32)
    total = tl.zeros([QUERIES], tl.float32)
    attended = tl.zeros([QUERIES, PADDED_WIDTH], tl.float32)
    for number in range(count):
        block = tl.load(chosen + program * count + number)
        is_key = key < tl.load(sizes + block)
        # The offsets of this block's keys and values, and the mask of those that exist.
        key_offsets = start + block * KEY_BLOCK * stride + (key[:, None] * stride + channel)
        key_mask = is_key[:, None] & (channel < WIDTH)
        keys = tl.load(k + key_offsets, mask=key_mask, other=0.0)
        scores = tl.dot(queries, tl.trans(keys), input_precision=PRECISION) * scale
        scores = tl.where(is_key[None, :], scores, float("-inf"))
        raised = tl.maximum(highest, tl.max(scores, axis=1))
        weights = tl.exp2(scores - raised[:, None])
        fading = tl.exp2(highest - raised)  # rescales the earlier sums to the new highest score
        values = tl.load(v + key_offsets, mask=key_mask, other=0.0)
        attended = tl.dot(weights.to(values.dtype), values, attended * fading[:, None], input_precision=PRECISION)
        total = total * fading + tl.sum(weights, axis=1)
        highest = raised
    tl.store(out + query_offsets, attended / total[:, None], mask=query_mask)


def attend_blocks(q: Tensor, k: Tensor, v: Tensor, chosen: Tensor, sizes: Tensor, queries_per_block: int) -> Tensor:
    rows, tokens, heads, width = q.shape
    blocks, count = chosen.shape[2:]
    out = q.new_empty(q.shape)
    is_wide = q.dtype == torch.float32
    launch: Any = _attend_blocks[(rows * heads * blocks,)]
    launch(
        *(each.contiguous() for each in (q, k, v, out, chosen, sizes)),
        *(tokens, heads, blocks, count),
        math.log2(math.e) / math.sqrt(width),
        WIDTH=width,
        PADDED_WIDTH=max(triton.next_power_of_2(width), MIN_WIDTH),
        QUERIES=queries_per_block,
        KEY_BLOCK=KEY_BLOCK,
        PRECISION="tf32x3" if is_wide else None,  # plain TF32 keeps only 10 bits
        num_warps=queries_per_block // QUERIES_PER_WARP,
        num_stages=1 if is_wide else 3,  # each holds keys and values in shared memory
    )
    return out
