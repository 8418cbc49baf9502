"""Add sequence parallelism to Wan-like transformers.

Each rank computes only its shard of the tokens. Self-attention needs all tokens, so the ranks exchange their shards there.
That exchange is in `hf/token_shards.py`. Diffusers' own `enable_parallelism` is not used: it cannot be tested without
a GPU, and it supports neither VACE nor SkyReels.
"""

from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.wan_blocks import WanAttention
from aiprod_components.architectures.hf.token_shards import Shards


class ShardedAttention(WanAttention):
    """Computes self-attention over the tokens of all ranks."""

    def __init__(self, shards: Shards, *, backend: Any) -> None:
        super().__init__(backend=backend)
        self._shards = shards

    def over_all_tokens(self, attend: Callable[..., Tensor], *parts: Tensor) -> Tensor:
        """Apply the attention function `attend` across ranks. `parts` are the queries, keys and values of this rank's tokens."""
        return self._shards.over_all_tokens(attend, *parts)


def shard_tokens(transformer: Any, group: dist.ProcessGroup) -> Shards:
    """Install the hooks that shard a transformer's tokens among the ranks of `group`.

    From then on, all ranks that take part in a forward pass must call the transformer with the same keyword arguments.
    Each rank gets the whole result. The number of ranks must divide the number of attention heads.
    """
    # The hooks exist already if a stage installed them and then failed to load.
    if (existing := getattr(transformer, "token_shards", None)) is not None:
        existing.group = group
        return existing
    transformer.token_shards = shards = Shards(group)
    patch = transformer.config.patch_size

    # Before each pass: divide the tokens among the ranks, and keep this rank's timesteps.
    def divide(_: nn.Module, args: tuple[()], kwargs: dict[str, Any]) -> tuple[tuple[()], dict[str, Any]]:
        latent_count = kwargs["hidden_states"].shape[2:].numel()
        token_count = latent_count // torch.Size(patch).numel()
        shards.divide(token_count)
        timestep = kwargs["timestep"]  # usually one per video, which needs no sharding; Wan 2.2 5B has one per token
        if timestep.ndim != 2:
            return args, kwargs
        return args, kwargs | {"timestep": shards.local_shard(timestep, dim=1)}

    # After the patch embedding: keep this rank's tokens. Their number is `s`.
    def own_tokens(_: nn.Module, __: Any, grid: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B C s"]:
        tokens = grid.flatten(2)
        # VACE's control video may have fewer tokens than the video. Pad it to the full number before sharding.
        return shards.local_shard(F.pad(tokens, (0, sum(shards.sizes) - tokens.shape[2])), dim=2)

    # `prepend` makes this hook run before the hook in `hf/equal_timesteps.py`, which merges equal timesteps.
    transformer.register_forward_pre_hook(divide, with_kwargs=True, prepend=True)
    # Shard the rotary embedding like the tokens, and gather all tokens again after the last layer.
    transformer.rope.register_forward_hook(lambda _, __, rotation: tuple(shards.local_shard(part, dim=1) for part in rotation))
    transformer.proj_out.register_forward_hook(lambda _, __, output: shards.all_tokens(output))
    for name, module in transformer.named_modules():
        if name.endswith("patch_embedding"):
            module.register_forward_hook(own_tokens)
        if name.endswith(".attn1"):
            module.set_processor(ShardedAttention(shards, backend=module.processor._attention_backend))
    return shards
