"""Replace the attention processors of Mochi, CogVideoX and HunyuanVideo 1.5, which cannot use diffusers' attention backends.

Diffusers' processors for Mochi and CogVideoX always call PyTorch's attention. Its processor for HunyuanVideo 1.5
builds masks of tokens x tokens, which would take 52 GB at 720p (calculated, not measured).
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, cast

import torch
import torch.nn.functional as F
from diffusers.models.attention_dispatch import AttentionBackendName, dispatch_attention_fn
from diffusers.models.attention_processor import CogVideoXAttnProcessor2_0, MochiAttnProcessor2_0
from diffusers.models.embeddings import apply_rotary_emb
from diffusers.models.transformers.transformer_hunyuan_video15 import HunyuanVideo15AttnProcessor2_0
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.options import ATTENTIONS, NATIVE
from aiprod_components.kernels.graphs import outside_graphs

Rotation = tuple[Tensor, Tensor]  # cosines and sines
QKV = tuple[Tensor, Tensor, Tensor]  # queries, keys and values, as B x tokens x heads x width


def replacement_processor(processor: object, name: str, *, device: torch.device, has_graphs: bool = False) -> Callable[..., Any] | None:
    """Return our replacement for one of diffusers' attention processors, or None if the processor can stay.

    `name` names the attention backend; NATIVE is PyTorch's own attention. `has_graphs` says whether CUDA graphs are used.
    """
    backend = AttentionBackendName(ATTENTIONS[name].name)
    if isinstance(processor, HunyuanVideo15AttnProcessor2_0):
        # The prompt's padding tokens are usually dropped instead of masked. Backends other than NATIVE take no mask,
        # and on CUDA a mask keeps PyTorch from using FlashAttention. With NATIVE on other devices the mask stays,
        # since there it costs nothing and gives the same output as diffusers, bit for bit.
        return JointAttention(backend, _rotate, drops_padding=name != NATIVE or device.type == "cuda")
    # With CUDA graphs, Mochi's processor is replaced even for NATIVE: it reads the mask on the CPU, which a graph
    # cannot capture.
    if (name != NATIVE or has_graphs) and isinstance(processor, MochiAttnProcessor2_0):
        return JointAttention(backend, rotate_pairs, drops_padding=True)
    if name != NATIVE and isinstance(processor, CogVideoXAttnProcessor2_0):
        return TextFirstAttention(backend)
    return None


@dataclass(frozen=True)
class JointAttention:
    """Attends jointly over the video's tokens and the prompt's tokens, which have separate projections.

    The prompt's padding tokens are dropped if `drops_padding` is set, and masked otherwise.
    """

    backend: AttentionBackendName
    rotate: Callable[[Tensor, Rotation], Tensor]  # applies the rotary position embedding (RoPE)
    drops_padding: bool

    def __call__(
        self, attn: Any, hidden_states: Tensor, encoder_hidden_states: Tensor, attention_mask: Tensor, image_rotary_emb: Rotation
    ) -> tuple[Tensor, Tensor]:
        q, k, v = _project(hidden_states, attn.to_q, attn.to_k, attn.to_v, heads=attn.heads)
        video = self.rotate(attn.norm_q(q), image_rotary_emb), self.rotate(attn.norm_k(k), image_rotary_emb), v
        q, k, v = _project(encoder_hidden_states, attn.add_q_proj, attn.add_k_proj, attn.add_v_proj, heads=attn.heads)
        text = attn.norm_added_q(q), attn.norm_added_k(k), v
        attend: Any = _attend_without_padding if self.drops_padding else _attend_with_mask
        attended = rearrange(attend(video, text, attention_mask.bool(), self.backend), "b s n d -> b s (n d)")
        video_output, text_output = attended.split([hidden_states.shape[1], encoder_hidden_states.shape[1]], dim=1)
        text_projection = getattr(attn, "to_add_out", None)  # Mochi's last block has no output projection for the text
        return attn.to_out[0](video_output), text_output if text_projection is None else text_projection(text_output)


@dataclass(frozen=True)
class TextFirstAttention:
    """Attends over a prompt and the video tokens after it, with the same weights and without a mask."""

    backend: AttentionBackendName

    def __call__(
        self,
        attn: Any,
        hidden_states: Tensor,
        encoder_hidden_states: Tensor,
        attention_mask: None = None,
        image_rotary_emb: Rotation | None = None,
    ) -> tuple[Tensor, Tensor]:
        words = encoder_hidden_states.shape[1]
        q, k, v = _project(torch.cat([encoder_hidden_states, hidden_states], dim=1), attn.to_q, attn.to_k, attn.to_v, heads=attn.heads)
        q, k = attn.norm_q(q), attn.norm_k(k)
        if image_rotary_emb is not None:
            q, k = (torch.cat([each[:, :words], _rotate(each[:, words:], image_rotary_emb)], dim=1) for each in (q, k))
        attended = attn.to_out[0](rearrange(dispatch_attention_fn(q, k, v, backend=self.backend), "b s n d -> b s (n d)"))
        return attended[:, words:], attended[:, :words]


def _project(x: Float[Tensor, "B S C"], *layers: nn.Module, heads: int) -> list[Tensor]:
    return [rearrange(layer(x), "b s (n d) -> b s n d", n=heads) for layer in layers]


def _attend_with_mask(video: QKV, text: QKV, is_word: Bool[Tensor, "B L"], backend: AttentionBackendName) -> Tensor:
    q, k, v = (torch.cat(parts, dim=1) for parts in zip(video, text, strict=True))
    seen = F.pad(is_word, (video[0].shape[1], 0), value=True)
    return dispatch_attention_fn(q, k, v, attn_mask=rearrange(seen, "b k -> b 1 1 k"), backend=backend)


@torch.compiler.disable  # else each length of a prompt is another shape
@outside_graphs
def _attend_without_padding(video: QKV, text: QKV, is_word: Bool[Tensor, "B L"], backend: AttentionBackendName) -> Tensor:
    """Attend row by row, since each has its own number of keys."""
    rows: list[Tensor] = []
    for row, (q, words) in enumerate(zip(torch.cat([video[0], text[0]], dim=1), is_word, strict=True)):
        k, v = (torch.cat([video[part][row], text[part][row, words]]) for part in (1, 2))
        rows.append(dispatch_attention_fn(q[None], k[None], v[None], backend=backend))
    return torch.cat(rows)


def _rotate(x: Float[Tensor, "B S N D"], rotation: Rotation) -> Float[Tensor, "B S N D"]:
    return cast(Any, apply_rotary_emb)(x, rotation, sequence_dim=1)


def rotate_pairs(x: Float[Tensor, "B S N D"], rotation: Rotation) -> Float[Tensor, "B S N D"]:
    """Rotate each pair of neighbouring channels by its angle, which may differ between heads."""
    (cos, sin) = rotation
    (real, imaginary) = rearrange(x.float(), "b s n (d two) -> two b s n d", two=2)
    return rearrange([real * cos - imaginary * sin, real * sin + imaginary * cos], "two b s n d -> b s n (d two)").to(x.dtype)
