"""VSA and SLA as their papers define them, with masks of tokens x tokens, in diffusers' own Wan."""

import math
from functools import partial
from itertools import product

import diffusers
import torch
import torch.nn.functional as F
from safetensors.torch import load_file


def masked_wan(folder, *, kept):
    """Load the transformer of a tiny sparse Wan. Each block of queries sees `kept` blocks of keys."""
    transformer = diffusers.WanTransformer3DModel.from_pretrained(folder / "transformer")
    stored = load_file(folder / "transformer/diffusion_pytorch_model.safetensors")
    for number, block in enumerate(transformer.blocks):
        keys = [key for key in sorted(stored) if key.startswith(f"blocks.{number}.") and ("gate_compress" in key or "proj_l" in key)]
        bias, weight = (stored[key] for key in keys)
        attend = _vsa if "gate_compress" in keys[0] else _sla
        block.attn1.set_processor(partial(_process, partial(attend, kept=kept, layer=partial(F.linear, weight=weight, bias=bias))))
    transformer.register_forward_pre_hook(_note_grid, with_kwargs=True)
    return transformer


def _note_grid(transformer, _, given):
    frames, height, width = given["hidden_states"].shape[2:]
    for block in transformer.blocks:
        block.attn1.grid = frames, height // 2, width // 2


def _process(attend, attn, tokens, _prompt, _mask, rotation):
    turn = torch.complex(rotation[0][..., ::2], rotation[1][..., ::2]).to(torch.complex64)
    q, k, v = (
        x.unflatten(2, (attn.heads, -1)) for x in (attn.norm_q(attn.to_q(tokens)), attn.norm_k(attn.to_k(tokens)), attn.to_v(tokens))
    )
    q, k = (torch.view_as_real(torch.view_as_complex(x.unflatten(3, (-1, 2))) * turn).flatten(3) for x in (q, k))
    attended = attend(*(x.transpose(1, 2) for x in (q, k, v)), tokens=tokens, grid=attn.grid)
    return attn.to_out[0](attended.transpose(1, 2).flatten(2))


def _vsa(q, k, v, *, tokens, grid, kept, layer):
    corners = torch.tensor(list(product(*map(range, grid)))) // 4
    tile = corners.unique(dim=0, return_inverse=True)[1]
    coarse = (_means(q, tile) @ _means(k, tile).mT / math.sqrt(q.shape[-1])).softmax(-1) @ _means(v, tile)
    gate = layer(tokens).unflatten(2, (q.shape[1], -1)).transpose(1, 2)
    return _attend_to_best(q, k, v, tile, tile, kept) + gate * coarse[:, :, tile]


def _sla(q, k, v, *, tokens, grid, kept, layer):
    place = torch.arange(q.shape[2])
    weights = q.softmax(-1) @ k.softmax(-1).mT
    return _attend_to_best(q, k, v, place // 128, place // 64, kept) + layer(weights @ v / (weights.sum(-1, keepdim=True) + 1e-5))


def _means(x, block):
    members = F.one_hot(block).float().T
    return members / members.sum(1, keepdim=True) @ x


def _attend_to_best(q, k, v, of_query, of_key, kept):
    scores = _means(q, of_query) @ _means(k, of_key).mT
    is_seen = scores >= scores.sort(descending=True).values[..., kept - 1, None]
    return F.scaled_dot_product_attention(q, k, v, attn_mask=is_seen[:, :, of_query][..., of_key])
