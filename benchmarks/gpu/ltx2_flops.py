"""Compute the floating-point operations of LTX-2's transformer.

A multiplication and an addition count as two. Only matrix products count: linear layers (2 x tokens x inputs x outputs) and attention (4 x
queries x keys x width). Norms, rotary embeddings, gates and activations are less than 1 %.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from aiprod_components.calls import Pass

CHANNELS = 128  # of video latents and of audio latents
FREQUENCIES = 256  # features of a noise level before its embedding
# Modulation tables of a noise level: for the blocks, for the attention between pictures and sound, and for the prompt.
TABLES, CROSS_TABLES, PROMPT_TABLES = 9, 4 + 1, 2


@dataclass(frozen=True)
class Tokens:
    """Numbers of tokens in one row of the batch."""

    pictures: int
    sound: int
    prompt: int


@dataclass(frozen=True)
class Side:
    """A set of tokens in an attention layer."""

    tokens: int
    width: int


def flops_of(config: Mapping[str, Any], tokens: Tokens, *, kind: Pass, skipped_blocks: int = 0) -> int:
    """Return the operations of one pass of 2.3 or 2.5, for one row. In a perturbed pass, `skipped_blocks` skip their self-attention."""
    heads, audio_heads = config["num_attention_heads"], config["audio_num_attention_heads"]
    images = Side(tokens.pictures, heads * config["attention_head_dim"])
    audio = Side(tokens.sound, audio_heads * config["audio_attention_head_dim"])
    both = ((images, heads, config["cross_attention_dim"]), (audio, audio_heads, config["audio_cross_attention_dim"]))
    block = ends = skipped = 0
    for side, own_heads, prompt_width in both:
        block += _attention(side, side, inner=side.width, heads=own_heads)
        block += _attention(side, Side(tokens.prompt, prompt_width), inner=side.width, heads=own_heads)
        block += 2 * _linear(side.tokens, side.width, 4 * side.width)
        ends += 2 * _linear(side.tokens, CHANNELS, side.width) + _noise_level(side.width)
        skipped += _queries_and_keys(side)
    if kind != "isolated":
        block += _attention(images, audio, inner=audio.width, heads=audio_heads)
        block += _attention(audio, images, inner=audio.width, heads=audio_heads)
    return config["num_layers"] * block + ends - (skipped_blocks * skipped if kind == "perturbed" else 0)


def _attention(queries: Side, keys: Side, *, inner: int, heads: int) -> int:
    projections = _linear(queries.tokens, queries.width, inner) * 2 + _linear(keys.tokens, keys.width, inner) * 2
    return projections + _linear(queries.tokens, queries.width, heads) + 4 * queries.tokens * keys.tokens * inner


def _queries_and_keys(side: Side) -> int:
    """Operations that a skipped self-attention saves: all except those of its values."""
    return 2 * _linear(side.tokens, side.width, side.width) + 4 * side.tokens * side.tokens * side.width


def _noise_level(width: int) -> int:
    """Operations to embed a noise level and project it to its tables."""
    tables = TABLES + CROSS_TABLES + PROMPT_TABLES
    return 4 * (_linear(1, FREQUENCIES, width) + _linear(1, width, width)) + _linear(1, width, tables * width)


def _linear(tokens: int, inputs: int, outputs: int) -> int:
    return 2 * tokens * inputs * outputs
