"""Divide the tokens of a transformer with Wan's layers among ranks, which exchange them for self-attention (`hf/token_shares.py`).

diffusers' own `enable_parallelism` does not start without a GPU, so nothing could test it, and it has no plan for VACE or SkyReels.
"""

from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F
from diffusers.models.attention_dispatch import dispatch_attention_fn
from einops import rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.processors import rotate_pairs
from aiprod_components.architectures.hf.token_shares import Rotation, Shares, check_heads


class SharedAttention:
    """Replaces diffusers' processor of self-attention."""

    def __init__(self, shares: Shares, *, backend: Any) -> None:
        self._shares = shares
        self._attention_backend = backend  # diffusers sets it here

    def __call__(
        self, attn: Any, hidden_states: Float[Tensor, "B s C"], encoder_hidden_states: None, attention_mask: None, rotary_emb: Rotation
    ) -> Float[Tensor, "B s C"]:
        parts = attn.norm_q(attn.to_q(hidden_states)), attn.norm_k(attn.to_k(hidden_states)), attn.to_v(hidden_states)
        query, key, value = (rearrange(part, "b s (h d) -> b s h d", h=attn.heads) for part in parts)
        rotation = rotary_emb[0][..., ::2], rotary_emb[1][..., ::2]  # the angles stand twice, once for each channel of a pair
        query, key, value = self._shares.by_heads(torch.cat([rotate_pairs(query, rotation), rotate_pairs(key, rotation), value])).chunk(3)
        attended = self._shares.by_tokens(dispatch_attention_fn(query, key, value, backend=self._attention_backend).to(query.dtype))
        out, dropout = attn.to_out
        return dropout(out(rearrange(attended, "b s h d -> b s (h d)")))


def share_tokens(transformer: Any, group: dist.ProcessGroup) -> None:
    """From now on every rank must call the transformer with the same keyword arguments, and gets the whole result.

    Raises ConfigError when the attention heads cannot be divided among the ranks.
    """
    check_heads(transformer.config.num_attention_heads, ranks=group.size())
    shares, patch = Shares(group), transformer.config.patch_size

    def divide(_: nn.Module, args: tuple[()], given: dict[str, Any]) -> tuple[tuple[()], dict[str, Any]]:
        shares.divide(given["hidden_states"].shape[2:].numel() // torch.Size(patch).numel())
        timestep = given["timestep"]  # Wan 2.2 5B has one for each token
        return args, given | ({"timestep": shares.of(timestep, dim=1)} if timestep.ndim == 2 else {})

    def own_tokens(_: nn.Module, __: Any, grid: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B C s"]:
        tokens = grid.flatten(2)
        return shares.of(F.pad(tokens, (0, sum(shares.sizes) - tokens.shape[2])), dim=2)  # VACE pads a shorter control video

    transformer.register_forward_pre_hook(divide, with_kwargs=True)
    transformer.rope.register_forward_hook(lambda _, __, rotation: tuple(shares.of(part, dim=1) for part in rotation))
    transformer.proj_out.register_forward_hook(lambda _, __, own: shares.all_tokens(own))
    for name, module in transformer.named_modules():
        if name.endswith("patch_embedding"):
            module.register_forward_hook(own_tokens)
        if name.endswith(".attn1"):
            module.set_processor(SharedAttention(shares, backend=module.processor._attention_backend))
