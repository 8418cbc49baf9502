"""FastH3's sparse attention as its authors describe it, with masks of tokens x tokens, in diffusers' own H3."""

import math
from functools import partial

import torch
import torch.nn.functional as F
from diffusers.models.transformers import transformer_minimax_h3

TILE = 64


def gates_for(transformer):
    generator = torch.Generator().manual_seed(0)
    shape = transformer.transformer_blocks[0].attn.to_q.weight.shape
    return [0.2 * torch.randn(shape, generator=generator) for _ in transformer.transformer_blocks]


def attend_with_masks(transformer, gates, *, sparsity):
    layout = {}
    transformer.register_forward_pre_hook(lambda _, __, given: layout.update(_tiles(given)), with_kwargs=True)
    for block, gate in zip(transformer.transformer_blocks, gates, strict=True):
        block.attn.set_processor(partial(_process, layout, gate, sparsity))


def _tiles(given):
    """Number the tiles: of text, of given frames and of audio in runs of 64, and of the video in cubes of 4 by its positions."""
    text, audio = len(given["text_indices"]), given["audio_indices"]
    runs = (text, int(audio[0]) - text, len(audio))
    before = [(run, number // TILE) for run, length in enumerate(runs) for number in range(length)]
    dense = torch.tensor(before).unique(dim=0, return_inverse=True)[1]
    steps = [axis.unique(return_inverse=True)[1] for axis in given["position_ids"][len(before) :].T]
    cubes = (torch.stack(steps, dim=1) // 4).unique(dim=0, return_inverse=True)[1]
    return {"tile": torch.cat([dense, dense.max() + 1 + cubes]), "dense": int(dense.max()) + 1}


def _process(layout, gate, sparsity, attn, tokens, rotation, _mask):
    q, k, v, gated = (x.unflatten(2, (attn.heads, -1)) for x in (attn.to_q(tokens), attn.to_k(tokens), attn.to_v(tokens), tokens @ gate.T))
    q, k = (transformer_minimax_h3._apply_rotary_emb(x, *rotation) for x in (attn.norm_q(q), attn.norm_k(k)))
    q, k, v, gated = (x.transpose(1, 2) for x in (q, k, v, gated))
    tile, dense = layout["tile"], layout["dense"]
    members = F.one_hot(tile).float().T
    means = members / members.sum(1, keepdim=True)
    scores = (means @ q) @ (means @ k).mT / math.sqrt(q.shape[-1])
    kept = math.ceil((1 - sparsity) * (len(means) - dense))
    is_seen = scores >= scores[..., dense:].sort(descending=True).values[..., kept - 1, None]
    is_seen[..., :dense] = is_seen[:, :, :dense] = True
    exact = F.scaled_dot_product_attention(q, k, v, attn_mask=is_seen[:, :, tile][..., tile])
    attended = exact + gated * (scores.softmax(-1) @ (means @ v))[:, :, tile]
    return attn.to_out[0](attended.transpose(1, 2).flatten(2))
