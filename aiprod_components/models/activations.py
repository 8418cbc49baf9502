"""Estimate the GPU memory of the activations that AIPROD's backbone saves for the backward pass.

All figures are bytes per token and channel: multiply them by the number of tokens and by the backbone's width.
They were counted on the meta device, and a test compares them with real training steps.
bfloat16 needs only about a third less than float32, because the residual stream and the norms stay in float32.
"""

from collections.abc import Mapping
from typing import NamedTuple

from aiprod_components.models.configs import BackboneConfig

BLOCK_INPUT_BYTES = 4  # bytes of a block's input (float32), which is all that the block saves with gradient checkpointing


class Activations(NamedTuple):
    """The bytes saved for the backward pass, per token and channel."""

    attention: float  # by one attention block
    convolution: float  # by one convolution block
    outside_blocks: float  # outside the blocks, at the peak of memory
    outside_blocks_recomputed: float  # like `outside_blocks`, but with gradient checkpointing


# The figures if all tokens share one noise level. The key is (precision, whether the weights are trained).
# Frozen weights mostly need less, because a frozen layer does not save its input.
WITH_ONE_NOISE_LEVEL: Mapping[tuple[str, bool], Activations] = {
    ("float32", True): Activations(136, 84, 32, 13),
    ("float32", False): Activations(110, 69, 28, 24),
    ("bfloat16", True): Activations(103, 58, 30, 9),
    ("bfloat16", False): Activations(80, 49, 18, 6),
}
# The same for tokens that each have their own noise level, and so their own modulation.
WITH_LEVEL_PER_TOKEN: Mapping[tuple[str, bool], Activations] = {
    ("float32", True): Activations(152, 100, 76, 89),
    ("float32", False): Activations(126, 85, 56, 52),
    ("bfloat16", True): Activations(119, 74, 47, 43),
    ("bfloat16", False): Activations(96, 65, 33, 22),
}
# What the image layers save for each latent, whatever the backbone's width. The key is as above.
IMAGE_BYTES_PER_LATENT: Mapping[tuple[str, bool], float] = {
    ("float32", True): 34_000,
    ("float32", False): 22_000,
    ("bfloat16", True): 17_000,
    ("bfloat16", False): 11_000,
}
RECOMPUTED_IMAGE_FRACTION = 0.1  # of those bytes, with gradient checkpointing


def activation_bytes(config: BackboneConfig, precision: str, *, is_trained: bool, checkpointing: bool, levels_per_token: float) -> float:
    """Return the peak bytes of a whole pass, per token and channel.

    `levels_per_token` is the number of distinct noise levels divided by the number of tokens. Near 0, the figures of
    WITH_ONE_NOISE_LEVEL apply, and at 1 those of WITH_LEVEL_PER_TOKEN. In between, the figures are interpolated.
    """
    pairs = zip(WITH_ONE_NOISE_LEVEL[precision, is_trained], WITH_LEVEL_PER_TOKEN[precision, is_trained], strict=True)
    saved = Activations(*(one_level + levels_per_token * (per_token - one_level) for one_level, per_token in pairs))
    image = config.image_layers * IMAGE_BYTES_PER_LATENT[precision, is_trained] * config.patch / config.width
    if checkpointing:
        blocks = config.attention_blocks + config.convolution_blocks
        # The backward pass recomputes one block at a time. An attention block needs the most, so it sets the peak, unless it is
        # so narrow that the stem or the head needs more.
        return (
            BLOCK_INPUT_BYTES * blocks
            + max(saved.attention, image / 2)
            + saved.outside_blocks_recomputed
            + RECOMPUTED_IMAGE_FRACTION * image
        )
    return config.attention_blocks * saved.attention + config.convolution_blocks * saved.convolution + saved.outside_blocks + image
