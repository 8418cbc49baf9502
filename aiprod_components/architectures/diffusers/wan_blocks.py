"""Run the transformer blocks of Wan, VACE and SkyReels with fused kernels, reusing the layers of diffusers' blocks."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import torch
from diffusers.models.attention_dispatch import dispatch_attention_fn
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.equal_timesteps import group_timesteps
from aiprod_components.architectures.hf.fused_blocks import FusedBlock, Residual, normalized_heads
from aiprod_components.architectures.hf.processors import Rotation
from aiprod_components.kernels.graphs import eagerly
from aiprod_components.kernels.tokens import Angles, Norm

TEXT_TOKENS = 512  # length of the padded prompt; image tokens, if any, come before it


def fuse_blocks(transformer: Any) -> None:
    """Replace a transformer's blocks with fused ones. Call this before the transformer is placed on a device."""
    transformer.blocks = nn.ModuleList(map(WanBlock, transformer.blocks))
    if hasattr(transformer, "vace_blocks"):
        transformer.vace_blocks = nn.ModuleList(map(ControlBlock, transformer.vace_blocks))
    for layer in transformer.modules():
        if hasattr(layer, "processor"):
            layer.set_processor(WanAttention())
    # Embed a timestep once for all tokens that share it. The transformer's last norm reads the embedder's output 0.
    group_timesteps(transformer, transformer.condition_embedder, last_norm_output=0)


def project_padding_once(transformer: Any) -> None:
    """Shorten a prompt's zero padding to one token, so that cross-attention projects the padding only once.

    Each attention processor's `repeats` is set to the number of tokens that were cut off. The processor appends
    that many copies of the padding token's key and value, which restores the full length.
    """
    processors = [layer.processor for name, layer in transformer.named_modules() if name.endswith(".attn2")]  # cross-attention

    def cut(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        prompt = kwargs["encoder_hidden_states"]
        repeats = max(_count_padding(prompt) - 1, 0)
        for processor in processors:
            processor.repeats = repeats
        return args, kwargs | {"encoder_hidden_states": prompt[:, : prompt.shape[1] - repeats]}

    transformer.register_forward_pre_hook(cut, with_kwargs=True)


def _count_padding(prompt: Float[Tensor, "B N W"]) -> int:
    """Count the trailing tokens that are zero in all prompts of the batch. This synchronizes with the GPU.

    Each prompt has N tokens of width W. A tensor on the meta device has no values, so it counts as unpadded.
    """
    if prompt.is_meta:
        return 0
    is_zero = (prompt == 0).all(dim=(0, 2))
    return int(is_zero.flip(0).cumprod(0).sum())


@contextmanager
def sharing_first_attention(transformer: Any) -> Iterator[None]:
    """Compute the first block's self-attention only once for all forward passes in this context.

    That layer runs before the prompt is read, so the passes must differ only in their prompts.
    """
    processor: WanAttention = transformer.blocks[0].attn1.processor
    processor.caches = True
    try:
        with eagerly(transformer.blocks[0]):
            yield
    finally:
        processor.caches = False
        processor.cached = None


class WanBlock(FusedBlock):
    def forward(self, tokens: Tensor, prompt: Tensor, time: Tensor, rotation: Rotation, mask: Tensor | None = None) -> Tensor:
        return _compute_block(self, tokens, prompt, time, rotation, mask)


class ControlBlock(FusedBlock):
    """A block of VACE. It returns its hint for the video's tokens, and the control tokens."""

    def forward(self: Any, tokens: Tensor, prompt: Tensor, control: Tensor, time: Tensor, rotation: Rotation) -> tuple[Tensor, Tensor]:
        if hasattr(self, "proj_in"):
            control = self.proj_in(control) + tokens
        control = _compute_block(self, control, prompt, time, rotation, None)
        return self.proj_out(control), control


def _compute_block(block: Any, tokens: Tensor, prompt: Tensor, time: Tensor, rotation: Rotation, mask: Tensor | None) -> Tensor:
    by_group = time if time.ndim == 4 else time[:, None]
    shift, scale, gate, ffn_shift, ffn_scale, ffn_gate = (block.scale_shift_table.float() + by_group).unbind(dim=2)
    attention_norm = Norm("layer", block.norm1.eps, None, shift, scale)
    ffn_norm = Norm("layer", block.norm3.eps, None, ffn_shift, ffn_scale)
    x = Residual(tokens)
    x.add(block.attn1(x.normalized(attention_norm), None, mask, rotation), gate)
    x.add(block.attn2(x.normalized(_learned_norm(block.norm2)), prompt, None, None))
    x.add(block.ffn(x.normalized(ffn_norm)), ffn_gate)
    return x.total()


def _learned_norm(layer: Any) -> Norm:
    if isinstance(layer, nn.Identity):
        return Norm("none")
    return Norm("layer", layer.eps, layer.weight, layer.bias[None, None])


class WanAttention:
    """Replaces diffusers' attention processor. While it `caches`, it repeats its first result."""

    def __init__(self, *, backend: Any = None) -> None:
        self._attention_backend = backend  # diffusers sets it here
        self.caches = False
        self.cached: Tensor | None = None
        self.repeats = 0  # tokens that were cut off the prompt, and equal its last one

    def __call__(self, attn: Any, tokens: Tensor, prompt: Tensor | None, mask: Tensor | None, rotation: Rotation | None) -> Tensor:
        if self.cached is not None:
            return self.cached
        made = attn.to_out[0](self._attended(attn, tokens, tokens if prompt is None else prompt, mask, rotation).flatten(2))
        if self.caches:
            self.cached = made
        return made

    def _attended(self, attn: Any, tokens: Tensor, seen: Tensor, mask: Tensor | None, rotation: Rotation | None) -> Tensor:
        # The angles stand twice, once for each channel of a pair.
        angles = None if rotation is None else Angles(rotation[0][..., ::2], rotation[1][..., ::2], is_interleaved=True)
        query = normalized_heads(attn.to_q(tokens), attn.norm_q, angles, heads=attn.heads)

        def attend_to(source: Tensor, to_key: nn.Module, norm: nn.Module, to_value: nn.Module, *, repeats: int) -> Tensor:
            key = normalized_heads(to_key(source), norm, angles, heads=attn.heads)
            value = to_value(source).unflatten(2, (attn.heads, -1))
            if (sparse := getattr(attn, "sparse", None)) is not None:  # from `attend_sparsely`
                return self.over_all_tokens(partial(sparse.attend, attn), query, key, value, *sparse.project(attn, tokens))
            return self.over_all_tokens(partial(self._attend, mask), query, _repeat_last(key, repeats), _repeat_last(value, repeats))

        if attn.add_k_proj is None:
            return attend_to(seen, attn.to_k, attn.norm_k, attn.to_v, repeats=self.repeats)
        image, text = seen.tensor_split([self.repeats - TEXT_TOKENS], dim=1)
        of_image = attend_to(image, attn.add_k_proj, attn.norm_added_k, attn.add_v_proj, repeats=0)
        return of_image + attend_to(text, attn.to_k, attn.norm_k, attn.to_v, repeats=self.repeats)

    def over_all_tokens(self, attend: Callable[..., Tensor], *parts: Tensor) -> Tensor:
        """Call an attention with queries, keys, values and what else it takes by token and head. Ranks exchange these first."""
        return attend(*parts)

    def _attend(self, mask: Tensor | None, query: Float[Tensor, "B N H D"], key: Tensor, value: Tensor) -> Float[Tensor, "B N H D"]:
        return dispatch_attention_fn(query, key, value, attn_mask=mask, backend=self._attention_backend).to(query.dtype)


def _repeat_last(x: Float[Tensor, "B N H D"], repeats: int) -> Float[Tensor, "B _ H D"]:
    return torch.cat([x, x[:, -1:].expand(-1, repeats, -1, -1)], dim=1) if repeats else x
