"""Run the transformer blocks of MiniMax-H3 with fused kernels, sparse attention and sequence parallelism, reusing diffusers' layers."""

import math
from collections.abc import Callable
from functools import partial
from typing import Any

from diffusers.models.attention_dispatch import dispatch_attention_fn
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.fused_blocks import FusedBlock, Residual
from aiprod_components.architectures.hf.tiled_attention import TiledAttention
from aiprod_components.architectures.hf.token_shards import Rotation, Shards
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.architectures.modular.passes import Speedups
from aiprod_components.kernels.tokens import Norm, normalize_heads_and_rotate, swiglu


class H3Speedups:
    """MiniMax-H3's speed-ups. The protocol `Speedups` in `passes.py` describes each method."""

    def fuse_blocks(self, transformer: Any) -> None:
        for block in transformer.transformer_blocks:
            block.attn.set_processor(H3Attention())
        transformer.transformer_blocks = nn.ModuleList(map(H3Block, transformer.transformer_blocks))

    def attend_sparsely(self, transformer: Any, sparsity: float) -> None:
        transformer.sparse = TiledAttention(sparsity)
        for block in transformer.transformer_blocks:
            block.attn.sparse = transformer.sparse
            block.attn.set_processor(H3Attention())

    def begin_pass(self, transformer: Any, values: Values, *, grid: tuple[int, ...]) -> None:
        """Tell sparse attention how the tokens of the next forward pass are ordered.

        The order is: text, conditioning (the request's frames or reference media), generated audio, generated video.
        `values` has the variables of diffusers' denoising loop. `grid` is the video's frames, height and width in tokens.
        """
        if (sparse := getattr(transformer, "sparse", None)) is None:
            return
        num_text = len(values["text_indices"])
        num_audio = len(values["audio_indices"]) - values["num_condition_audio_rows"]
        # Every token that is not text, generated audio or generated video is conditioning.
        num_conditioning = len(values["position_ids"]) - num_text - num_audio - math.prod(grid)
        sparse.begin(grid, values["position_ids"].device, prefix_lengths=(num_text, num_conditioning, num_audio))

    def shard_attention(self, block: Any, shards: Shards) -> None:
        block.attn.set_processor(H3Attention(shards, backend=block.attn.processor._attention_backend))

    def shard_arguments(self, shards: Shards, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        """Cut a block's per-token arguments to this rank's tokens.

        `arguments` has the embeddings of the noise levels, each token's AdaLN group, and RoPE's cos and sin.
        See `H3Block.forward` below.
        """
        time, groups, rotation = arguments
        return time, shards.local_shard(groups, dim=0), tuple(shards.local_shard(part, dim=0) for part in rotation)


class H3Block(FusedBlock):
    """A fused replacement for one of diffusers' H3 blocks: self-attention, then a SwiGLU feed-forward."""

    def forward(self: Any, tokens: Tensor, time: Tensor, groups: Tensor, rotation: Rotation) -> Tensor:
        """Run the block.

        Tokens of the same modality (such as audio) and noise level form a group, which shares one AdaLN modulation.
        `groups` has each token's group index, `time` the embeddings of the noise levels, and `rotation` RoPE's cos and sin.
        """
        shift, scale, gate, ffn_shift, ffn_scale, ffn_gate = (by_group[None] for by_group in self.adaln_proj(time))
        attention_norm = Norm("rms", self.norm1.eps, self.norm1.weight, shift, scale)
        ffn_norm = Norm("rms", self.norm2.eps, self.norm2.weight, ffn_shift, ffn_scale)
        project_up, _, project_down = self.ff.net
        x = Residual(tokens, groups)
        x.add(self.attn(x.normalized(attention_norm), rotation), gate)
        x.add(project_down(swiglu(project_up.proj(x.normalized(ffn_norm)))), ffn_gate)
        return x.total()


class H3Attention:
    """Replaces diffusers' attention processor. With `shards`, it attends to the tokens of all ranks."""

    def __init__(self, shards: Shards | None = None, *, backend: Any = None) -> None:
        self._shards = shards
        self._attention_backend = backend  # diffusers sets it here

    def __call__(self, attn: Any, tokens: Tensor, rotation: Rotation, mask: None = None) -> Tensor:
        cos, sin = (part.chunk(2, dim=-1)[0] for part in rotation)  # diffusers repeats the angles for both halves

        def heads(layer: nn.Module) -> Float[Tensor, "B N H D"]:
            return layer(tokens).unflatten(2, (attn.heads, -1))

        query = normalize_heads_and_rotate(heads(attn.to_q), attn.norm_q.weight, attn.norm_q.eps, cos, sin)
        key = normalize_heads_and_rotate(heads(attn.to_k), attn.norm_k.weight, attn.norm_k.eps, cos, sin)
        parts = [query, key, heads(attn.to_v)]
        attend: Callable[..., Tensor] = self._attend
        if (sparse := getattr(attn, "sparse", None)) is not None:
            parts += sparse.project(attn, tokens)
            attend = partial(sparse.attend, attn)
        attended = attend(*parts) if self._shards is None else self._shards.over_all_tokens(attend, *parts)
        return attn.to_out[0](attended.flatten(2))

    def _attend(self, query: Float[Tensor, "B N H D"], key: Tensor, value: Tensor) -> Float[Tensor, "B N H D"]:
        return dispatch_attention_fn(query, key, value, backend=self._attention_backend).to(query.dtype)


SPEEDUPS: Speedups = H3Speedups()
