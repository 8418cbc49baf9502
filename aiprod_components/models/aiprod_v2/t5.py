"""Implement the encoder of T5 1.1 and mT5 (Raffel et al. 2020), with the parameter names of their published weights.

`transformers` has this encoder too, but importing that library would double the startup time of a text encoder's replica.
Tests compare the two implementations bit for bit.
"""

import math

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from aiprod_components.models.configs import TextEncoderConfig

EPSILON = 1e-6  # added to the mean square in the RMS norm
# T5 sorts the distances between tokens into buckets, and learns an attention bias for each bucket.
BUCKETS = 16  # buckets for keys before the query; keys after the query have as many again
EXACT_DISTANCES = 8  # each smaller distance has its own bucket; for larger distances, the buckets widen logarithmically
MAX_DISTANCE = 128  # all distances of at least this many tokens are in the last bucket


def distance_buckets(length: int, device: torch.device) -> Int[Tensor, "S S"]:
    """Return the bucket of the relative position, for each pair of a query (row) and a key (column)."""
    positions = torch.arange(length, device=device)
    offsets = positions[None, :] - positions[:, None]
    distances = offsets.abs()
    # `log_fraction` is 0 at EXACT_DISTANCES and 1 at MAX_DISTANCE.
    log_fraction = torch.log(distances.clamp(min=EXACT_DISTANCES) / EXACT_DISTANCES) / math.log(MAX_DISTANCE / EXACT_DISTANCES)
    far_buckets = (EXACT_DISTANCES + (log_fraction * (BUCKETS - EXACT_DISTANCES)).long()).clamp(max=BUCKETS - 1)
    # Keys after the query use the second set of buckets.
    return torch.where(distances < EXACT_DISTANCES, distances, far_buckets) + BUCKETS * (offsets > 0)


def _linear(inputs: int, outputs: int, *, shrink: float = 1.0) -> nn.Linear:
    """Return a linear layer without bias, initialized as in T5. `shrink` multiplies the initial weights."""
    layer = nn.Linear(inputs, outputs, bias=False)
    nn.init.normal_(layer.weight, std=shrink * inputs**-0.5)
    return layer


class _Norm(nn.Module):
    """T5's RMS norm."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.ones(width))

    def forward(self, x: Float[Tensor, "B S H"]) -> Float[Tensor, "B S H"]:
        mean_square = x.float().pow(2).mean(-1, keepdim=True)
        return self.weight * (x * torch.rsqrt(mean_square + EPSILON)).to(self.weight.dtype)


class _Attention(nn.Module):
    """Self-attention that does not scale its scores. As in T5, the query weights are initialized smaller instead.

    With `has_bias`, this layer holds the table of position biases, which all layers share.
    """

    def __init__(self, config: TextEncoderConfig, *, has_bias: bool) -> None:
        super().__init__()
        inner = config.heads * config.head_width
        self.heads = config.heads
        self.q = _linear(config.hidden, inner, shrink=config.head_width**-0.5)
        self.k = _linear(config.hidden, inner)
        self.v = _linear(config.hidden, inner)
        self.o = _linear(inner, config.hidden)
        if has_bias:
            self.relative_attention_bias = nn.Embedding(2 * BUCKETS, config.heads)
            nn.init.normal_(self.relative_attention_bias.weight, std=config.hidden**-0.5)

    def make_bias(self, mask: Bool[Tensor, "B S"]) -> Float[Tensor, "B N S S"]:
        """Return what all blocks add to their scores: a learnt value for each distance, and minus infinity for padding."""
        learnt = self.relative_attention_bias(distance_buckets(mask.shape[1], mask.device))
        is_text = rearrange(mask, "b k -> b 1 1 k")
        return torch.where(is_text, rearrange(learnt, "q k n -> 1 n q k"), -math.inf).contiguous()

    def forward(self, x: Float[Tensor, "B S H"], bias: Float[Tensor, "B N S S"]) -> Float[Tensor, "B S H"]:
        q, k, v = (rearrange(layer(x), "b s (n d) -> b n s d", n=self.heads) for layer in (self.q, self.k, self.v))
        mixed = F.scaled_dot_product_attention(q, k, v, attn_mask=bias, scale=1.0)
        return self.o(rearrange(mixed, "b n s d -> b s (n d)"))


class _FeedForward(nn.Module):
    def __init__(self, config: TextEncoderConfig) -> None:
        super().__init__()
        self.wi_0 = _linear(config.hidden, config.feed_forward)
        self.wi_1 = _linear(config.hidden, config.feed_forward)
        self.wo = _linear(config.feed_forward, config.hidden)

    def forward(self, x: Float[Tensor, "B S H"]) -> Float[Tensor, "B S H"]:
        return self.wo(F.gelu(self.wi_0(x), approximate="tanh") * self.wi_1(x))


class _AttentionLayer(nn.Module):
    def __init__(self, config: TextEncoderConfig, *, has_bias: bool) -> None:
        super().__init__()
        self.SelfAttention = _Attention(config, has_bias=has_bias)
        self.layer_norm = _Norm(config.hidden)

    def forward(self, x: Float[Tensor, "B S H"], bias: Float[Tensor, "B N S S"]) -> Float[Tensor, "B S H"]:
        return x + self.SelfAttention(self.layer_norm(x), bias)


class _FeedForwardLayer(nn.Module):
    def __init__(self, config: TextEncoderConfig) -> None:
        super().__init__()
        self.DenseReluDense = _FeedForward(config)
        self.layer_norm = _Norm(config.hidden)

    def forward(self, x: Float[Tensor, "B S H"]) -> Float[Tensor, "B S H"]:
        return x + self.DenseReluDense(self.layer_norm(x))


class _Block(nn.Module):
    def __init__(self, config: TextEncoderConfig, *, has_bias: bool) -> None:
        super().__init__()
        self.layer = nn.ModuleList([_AttentionLayer(config, has_bias=has_bias), _FeedForwardLayer(config)])

    def forward(self, x: Float[Tensor, "B S H"], bias: Float[Tensor, "B N S S"]) -> Float[Tensor, "B S H"]:
        attend, feed_forward = self.layer
        return feed_forward(attend(x, bias))


class _Stack(nn.Module):
    def __init__(self, config: TextEncoderConfig, embedding: nn.Embedding) -> None:
        super().__init__()
        self.embed_tokens = embedding  # files have it under both names
        self.block = nn.ModuleList(_Block(config, has_bias=number == 0) for number in range(config.layers))
        self.final_layer_norm = _Norm(config.hidden)


class T5Encoder(nn.Module):
    """Turns embedded tokens into hidden states. `shared` embeds them."""

    def __init__(self, config: TextEncoderConfig) -> None:
        super().__init__()
        self.shared = nn.Embedding(config.vocabulary, config.hidden)
        self.encoder = _Stack(config, self.shared)

    def forward(self, x: Float[Tensor, "B S H"], mask: Bool[Tensor, "B S"]) -> Float[Tensor, "B S H"]:
        first = self.encoder.get_submodule("block.0.layer.0.SelfAttention")
        assert isinstance(first, _Attention)
        bias = first.make_bias(mask)
        for block in self.encoder.block:
            x = block(x, bias)
        return self.encoder.final_layer_norm(x)
