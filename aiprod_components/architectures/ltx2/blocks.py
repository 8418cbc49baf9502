"""Run the transformer blocks of LTX-2 with fused kernels, reusing the layers of diffusers' blocks."""

from typing import Any, NamedTuple

import torch
from diffusers.models.attention_dispatch import dispatch_attention_fn
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod_components.architectures.hf.equal_timesteps import group_timesteps
from aiprod_components.architectures.hf.fused_blocks import FusedBlock, Residual, normalized_heads
from aiprod_components.architectures.hf.processors import Rotation
from aiprod_components.architectures.hf.routed_blocks import RoutedBlocks
from aiprod_components.kernels.tokens import Angles, Norm, gate_heads, normalize

Arguments = dict[str, Any]  # a block's keyword arguments, as diffusers names them


class Modulation(NamedTuple):
    """A block's AdaLN shifts, scales and gates, for video or for audio.

    There is one set for self-attention, one for the feed-forward (`ffn_*`), and one for attention to the prompt
    (`text_*`). In LTX-2.0, the `text_*` fields are None.
    """

    shift: Tensor
    scale: Tensor
    gate: Tensor
    ffn_shift: Tensor
    ffn_scale: Tensor
    ffn_gate: Tensor
    text_shift: Tensor | None = None
    text_scale: Tensor | None = None
    text_gate: Tensor | None = None


def fuse_blocks(transformer: Any) -> None:
    """Replace a transformer's blocks with fused ones. Call this before the transformer is moved to a device."""
    # `RoutedBlocks` is a ModuleList through which other code can take over the transformer's loop over its blocks.
    transformer.transformer_blocks = RoutedBlocks(map(JointBlock, transformer.transformer_blocks))
    for layer in transformer.modules():
        if hasattr(layer, "processor"):  # an attention layer
            layer.set_processor(LTX2Attention())
    # Embed a timestep once for each group of tokens that share it, instead of once per token.
    # `time_embed` returns a tuple. Item 1 goes to the transformer's last norm, so that item is expanded to a row per token again.
    group_timesteps(transformer, transformer.time_embed, last_norm_output=1)


class JointBlock(FusedBlock):
    """A fused block, in which video and audio attend to themselves, to the prompt and to each other."""

    def __init__(self, block: Any) -> None:
        super().__init__(block)
        # Skip guidance (STG) turns a block's self-attention off through these two arguments. Not every block supports that.
        self._perturbation = ("perturbation_mask", "all_perturbed") if block.perturbed_attn else ()
        self._modulates_prompt = block.cross_attn_adaln  # whether AdaLN also applies to the attention to the prompt

    def forward(self: Any, **kwargs: Any) -> tuple[Tensor, Tensor]:
        # `temb*` are the timestep embeddings, which are added to the block's learned tables.
        video_modulation = Modulation(*_rows(self.scale_shift_table, kwargs["temb"]))
        audio_modulation = Modulation(*_rows(self.audio_scale_shift_table, kwargs["temb_audio"]))
        video = self._attend_alone("", kwargs, video_modulation, kwargs["video_rotary_emb"], kwargs["temb_prompt"])
        audio = self._attend_alone("audio_", kwargs, audio_modulation, kwargs["audio_rotary_emb"], kwargs["temb_prompt_audio"])
        if kwargs["use_a2v_cross_attention"] or kwargs["use_v2a_cross_attention"]:
            self._attend_across(video, audio, kwargs)
        return _feed_forward(video, self.norm3, self.ff, video_modulation), _feed_forward(
            audio, self.audio_norm3, self.audio_ff, audio_modulation
        )

    def _attend_alone(
        self, prefix: str, kwargs: Arguments, modulation: Modulation, rotation: Rotation, prompt_time: Tensor | None
    ) -> Residual:
        """Let one stream, video or audio, attend to itself and to the prompt, with the shifts, scales and gates in `modulation`.

        The names of the stream's layers and arguments begin with `prefix`.
        """
        norm, attention, text_norm, text_attention = (getattr(self, prefix + name) for name in ("norm1", "attn1", "norm2", "attn2"))
        x = Residual(kwargs[f"{prefix}hidden_states"])
        perturbation = {name: kwargs[name] for name in self._perturbation}
        mask = kwargs[f"{prefix}self_attention_mask"]
        x.add(
            attention(x.normalized(_norm(norm, modulation.shift, modulation.scale)), None, mask, rotation, **perturbation), modulation.gate
        )

        prompt = kwargs[f"{prefix}encoder_hidden_states"]
        if self._modulates_prompt:
            shift, scale = _rows(getattr(self, f"{prefix}prompt_scale_shift_table"), prompt_time)
            prompt = normalize(prompt, Norm("none", shift=shift, scale=scale))
        mask = kwargs[f"{prefix}encoder_attention_mask"]
        x.add(
            text_attention(x.normalized(_norm(text_norm, modulation.text_shift, modulation.text_scale)), prompt, mask), modulation.text_gate
        )
        return x

    def _attend_across(self: Any, video: Residual, audio: Residual, kwargs: Arguments) -> None:
        """Let each stream attend to the other, as that was before either got its update."""
        video_table = self.video_a2v_cross_attn_scale_shift_table
        audio_table = self.audio_a2v_cross_attn_scale_shift_table
        video_asks, video_answers = _cross_norms(self.audio_to_video_norm, video_table, kwargs["temb_ca_scale_shift"])
        audio_answers, audio_asks = _cross_norms(self.video_to_audio_norm, audio_table, kwargs["temb_ca_audio_scale_shift"])
        rotations = kwargs["ca_video_rotary_emb"], kwargs["ca_audio_rotary_emb"]
        heard = None
        if kwargs["use_a2v_cross_attention"]:
            heard = self.audio_to_video_attn(video.normalized(video_asks), audio.normalized(audio_answers), None, *rotations)
        if kwargs["use_v2a_cross_attention"]:
            seen = self.video_to_audio_attn(audio.normalized(audio_asks), video.normalized(video_answers), None, *rotations[::-1])
            audio.add(seen, audio_table[4] + kwargs["temb_ca_audio_gate"])
        if heard is not None:
            video.add(heard, video_table[4] + kwargs["temb_ca_gate"])


def _feed_forward(x: Residual, norm: nn.Module, layers: nn.Module, modulation: Modulation) -> Tensor:
    x.add(layers(x.normalized(_norm(norm, modulation.ffn_shift, modulation.ffn_scale))), modulation.ffn_gate)
    return x.total()


def _rows(table: Float[Tensor, "R W"], time: Tensor | None) -> tuple[Tensor, ...]:
    """Return each row of a table with the timestep's part added, as batch x groups x width."""
    whole = table[None, None] if time is None else table + time.unflatten(2, table.shape)
    return whole.unbind(dim=2)


def _norm(layer: Any, shift: Tensor | None, scale: Tensor | None) -> Norm:
    return Norm("rms", layer.eps, layer.weight, shift, scale)


def _cross_norms(layer: nn.Module, table: Tensor, time: Tensor) -> tuple[Norm, Norm]:
    """Return a stream's norms for the attention from audio to video, and for that from video to audio."""
    scale, shift, back_scale, back_shift = _rows(table[:4], time)
    return _norm(layer, shift, scale), _norm(layer, back_shift, back_scale)


class LTX2Attention:
    """Replaces diffusers' attention processors. A perturbed pass takes the values as they are."""

    def __init__(self, *, backend: Any = None) -> None:
        self._attention_backend = backend  # diffusers sets it here

    def __call__(
        self,
        attn: Any,
        hidden_states: Float[Tensor, "B Q C"],
        encoder_hidden_states: Float[Tensor, "B K E"] | None = None,
        attention_mask: Tensor | None = None,
        query_rotary_emb: Rotation | None = None,
        key_rotary_emb: Rotation | None = None,
        perturbation_mask: Float[Tensor, "B 1 1"] | None = None,
        all_perturbed: bool | Bool[Tensor, ""] | None = None,
    ) -> Float[Tensor, "B Q C"]:
        seen = hidden_states if encoder_hidden_states is None else encoder_hidden_states
        attended = value = attn.to_v(seen).unflatten(2, (attn.heads, -1))
        if not all_perturbed:
            attended = self.attend(
                normalized_heads(attn.to_q(hidden_states), attn.norm_q, _angles(attn, query_rotary_emb), heads=attn.heads),
                normalized_heads(attn.to_k(seen), attn.norm_k, _angles(attn, key_rotary_emb or query_rotary_emb), heads=attn.heads),
                value,
                None if attention_mask is None else attention_mask[:, None],
            )
            if perturbation_mask is not None:
                attended = torch.lerp(value, attended, perturbation_mask[..., None])
        if attn.to_gate_logits is not None:
            attended = gate_heads(attended, attn.to_gate_logits(hidden_states))
        return attn.to_out[0](attended.flatten(2))

    def attend(self, query: Float[Tensor, "B Q H D"], key: Tensor, value: Tensor, mask: Tensor | None) -> Float[Tensor, "B Q H D"]:
        return dispatch_attention_fn(query, key, value, attn_mask=mask, backend=self._attention_backend).to(query.dtype)


def _angles(attn: Any, rotation: Rotation | None) -> Angles | None:
    if rotation is None:
        return None
    if attn.rope_type == "split":
        cos, sin = (each.transpose(1, 2) for each in rotation)
        return Angles(cos, sin, is_interleaved=False)
    cos, sin = (each[..., ::2].unflatten(2, (attn.heads, -1)) for each in rotation)
    return Angles(cos, sin, is_interleaved=True)
