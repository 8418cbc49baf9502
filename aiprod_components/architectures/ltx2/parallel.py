"""Add sequence parallelism to LTX-2's transformer, using `hf/token_shards.py`.

Each rank computes a shard of the video tokens. The audio tokens are few, so each rank computes all of them.
Two layers attend to the video tokens: `attn1` and `video_to_audio_attn`. For these layers, the ranks exchange shards,
so that each rank has all tokens for some of the heads.

Diffusers' own context parallelism (`_cp_plan`) splits the rotary embeddings, and crashes on the layout that LTX-2
uses for them. Here the positions are split instead, and each rank computes the embeddings of its own tokens.
"""

from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor, nn

from aiprod_components.architectures.hf.token_shards import Shards, check_heads
from aiprod_components.architectures.ltx2.blocks import LTX2Attention

# The transformer's arguments that have an entry for each video token, with the dimension to shard.
PER_TOKEN_ARGUMENTS = {"hidden_states": 1, "video_coords": 2, "video_keyframes_mask": 1}


class ShardedAttention(LTX2Attention):
    """Attention whose keys and values are the video tokens of all ranks.

    The queries are this rank's video tokens, or with `from_audio` all audio tokens.
    """

    def __init__(self, shards: Shards, *, backend: Any, from_audio: bool) -> None:
        super().__init__(backend=backend)
        self._shards = shards
        self._from_audio = from_audio

    def attend(self, query: Tensor, key: Tensor, value: Tensor, mask: Tensor | None) -> Tensor:
        if self._shards.ranks == 1:
            return super().attend(query, key, value, mask)
        # Tensors are concatenated along the batch dimension, so that a single exchange carries all of them.
        if self._from_audio:
            # Every rank already has all audio queries, so they need no exchange. This rank computes its own heads, and
            # then gathers the other heads' results from the other ranks.
            key, value = self._shards.to_head_shards(torch.cat([key, value])).chunk(2)
            return self._shards.all_heads(super().attend(self._shards.heads_of(query), key, value, mask))
        query, key, value = self._shards.to_head_shards(torch.cat([query, key, value])).chunk(3)
        return self._shards.to_token_shards(super().attend(query, key, value, mask))


def shard_tokens(transformer: nn.Module, group: dist.ProcessGroup) -> Shards:
    """Install the hooks that shard a transformer's video tokens among the ranks of `group`.

    From now on, every rank must call the transformer with the same keyword arguments, which must include `video_coords`.
    Every rank gets the whole result. Raises ConfigError when the attention heads cannot be divided among the ranks.
    """
    model: Any = transformer
    for heads in (model.config.num_attention_heads, model.config.audio_num_attention_heads):
        check_heads(heads, ranks=group.size())
    if (existing := getattr(model, "token_shards", None)) is not None:  # denoiser and refiner may have one transformer
        existing.group = group
        return existing
    model.token_shards = shards = Shards(group)
    for block in model.transformer_blocks:
        for attention in (block.attn1, block.video_to_audio_attn):
            backend = attention.processor._attention_backend
            attention.set_processor(ShardedAttention(shards, backend=backend, from_audio=attention is not block.attn1))
    # This hook must run first. It shards the per-token timesteps, which the hook of `group_timesteps` then reduces to
    # one timestep for each group of tokens.
    transformer.register_forward_pre_hook(
        lambda _module, args, kwargs: (args, _shard_arguments(shards, kwargs)), with_kwargs=True, prepend=True
    )
    transformer.register_forward_hook(lambda _module, _args, out: (shards.all_tokens(out[0]), *out[1:]))
    return shards


def _shard_arguments(shards: Shards, arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the transformer's arguments with only this rank's video tokens."""
    tokens = arguments["hidden_states"].shape[1]
    shards.divide(tokens)
    sharded = {
        name: shards.local_shard(arguments[name], dim=dim) for name, dim in PER_TOKEN_ARGUMENTS.items() if arguments.get(name) is not None
    }
    timestep = arguments["timestep"]
    if timestep.ndim == 2:  # one timestep for each token
        sharded["timestep"] = shards.local_shard(timestep, dim=1)
    return arguments | sharded
