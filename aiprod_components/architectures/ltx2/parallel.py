"""Share the work of LTX-2's transformer among several processes (ranks), by `hf/token_shares.py`.

Each rank computes a share of the video tokens, and all of the few audio tokens. Where tokens attend to video tokens (`attn1`,
`video_to_audio_attn`), ranks exchange them, so that each rank has all tokens for a share of the attention heads.

diffusers' own plan (`_cp_plan`) splits rotary embeddings, and crashes for the form that LTX-2 uses. Here positions are split, so that each
rank computes the embeddings of its own tokens.
"""

from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist
from diffusers.models.attention_dispatch import dispatch_attention_fn
from diffusers.models.transformers.transformer_ltx2 import apply_interleaved_rotary_emb, apply_split_rotary_emb
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.token_shares import Rotation, Shares, check_heads

ROTATE: dict[str, Callable[[Tensor, Rotation], Tensor]] = {
    "interleaved": apply_interleaved_rotary_emb,
    "split": apply_split_rotary_emb,
}

# The transformer's arguments that hold video tokens, and their dimension.
OF_TOKENS = {"hidden_states": 1, "video_coords": 2, "video_keyframes_mask": 1}


class SharedAttention:
    """Replaces diffusers' attention processor where tokens attend to video tokens."""

    def __init__(self, shares: Shares, *, backend: Any) -> None:
        self._shares = shares
        self._attention_backend = backend  # diffusers sets it here

    def __call__(
        self,
        attn: Any,
        hidden_states: Float[Tensor, "B Q C"],
        encoder_hidden_states: Float[Tensor, "B s K"] | None = None,
        attention_mask: Float[Tensor, "B S S"] | None = None,
        query_rotary_emb: Rotation | None = None,
        key_rotary_emb: Rotation | None = None,
        perturbation_mask: Float[Tensor, "B 1 1"] | None = None,
        all_perturbed: bool | Bool[Tensor, ""] | None = None,
    ) -> Float[Tensor, "B Q C"]:
        seen = hidden_states if encoder_hidden_states is None else encoder_hidden_states
        value = attn.to_v(seen)
        if all_perturbed:
            attended = value
        else:
            query, key = attn.norm_q(attn.to_q(hidden_states)), attn.norm_k(attn.to_k(seen))
            if query_rotary_emb is not None:
                rotate = ROTATE[attn.rope_type]
                query, key = rotate(query, query_rotary_emb), rotate(key, key_rotary_emb or query_rotary_emb)
            query, key, values = (rearrange(part, "b t (h d) -> b t h d", h=attn.heads) for part in (query, key, value))
            shared = self._attend_from_video if encoder_hidden_states is None else self._attend_from_audio
            attended = rearrange(shared(query, key, values, mask=attention_mask), "b t h d -> b t (h d)")
            if perturbation_mask is not None:
                attended = torch.lerp(value, attended, perturbation_mask)
        if attn.to_gate_logits is not None:
            gates = rearrange(2.0 * torch.sigmoid(attn.to_gate_logits(hidden_states)), "b t h -> b t h 1")
            attended = rearrange(rearrange(attended, "b t (h d) -> b t h d", h=attn.heads) * gates, "b t h d -> b t (h d)")
        out, dropout = attn.to_out
        return dropout(out(attended))

    def _attend_from_video(self, query: Tensor, key: Tensor, value: Tensor, *, mask: Tensor | None) -> Float[Tensor, "B s H D"]:
        """Queries are divided among the ranks, like keys and values."""
        query, key, value = self._shares.by_heads(torch.cat([query, key, value])).chunk(3)
        return self._shares.by_tokens(self._attend(query, key, value, mask))

    def _attend_from_audio(self, query: Tensor, key: Tensor, value: Tensor, *, mask: Tensor | None) -> Float[Tensor, "B L H D"]:
        """Every rank has all queries, but only its share of keys and values."""
        key, value = self._shares.by_heads(torch.cat([key, value])).chunk(2)
        return self._shares.all_heads(self._attend(self._shares.heads_of(query), key, value, mask))

    def _attend(self, query: Tensor, key: Tensor, value: Tensor, mask: Tensor | None) -> Tensor:
        seen = None if mask is None else rearrange(mask, "b q k -> b 1 q k")
        return dispatch_attention_fn(query, key, value, attn_mask=seen, backend=self._attention_backend).to(query.dtype)


def share_tokens(transformer: nn.Module, group: dist.ProcessGroup) -> None:
    """Let the ranks of a group share the transformer's work.

    From now on every rank must call it with the same keyword arguments, `video_coords` among them, and gets the whole result. Raises
    ConfigError when the attention heads cannot be divided among the ranks.
    """
    model: Any = transformer
    for heads in (model.config.num_attention_heads, model.config.audio_num_attention_heads):
        check_heads(heads, ranks=group.size())
    shares = Shares(group)
    for block in model.transformer_blocks:
        for attention in (block.attn1, block.video_to_audio_attn):
            attention.set_processor(SharedAttention(shares, backend=attention.processor._attention_backend))
    transformer.register_forward_pre_hook(lambda _module, args, kwargs: (args, _own_arguments(shares, kwargs)), with_kwargs=True)
    transformer.register_forward_hook(lambda _module, _args, out: (shares.all_tokens(out[0]), *out[1:]))


def _own_arguments(shares: Shares, arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the transformer's arguments with only this rank's video tokens."""
    tokens = arguments["hidden_states"].shape[1]
    shares.divide(tokens)
    own = {name: shares.of(arguments[name], dim=dim) for name, dim in OF_TOKENS.items() if arguments.get(name) is not None}
    timestep = arguments["timestep"]
    return arguments | own | ({"timestep": shares.of(timestep, dim=1)} if timestep.ndim == 2 else {})
