"""Count the parameters, FLOPs and activation memory of each network, from its config and the size of a clip.

The counts come from formulas, which leave out biases and norms. Tracing a training step on the meta device
would take seconds, and `plan.py` tries hundreds of settings to fit a run to a GPU. A test compares the
formulas with such a trace.
"""

from dataclasses import dataclass
from math import ceil, prod

from aiprod_components.models.aiprod_v2.audio_stream import POOLED_SIDE
from aiprod_components.models.aiprod_v2.image_layers import (
    CELL_NUMBERS,
    CELLS_PER_SIDE,
    COARSE_WIDTH,
    FEATURES,
    FINE_WIDTH,
    MODULATED_WIDTHS,
)
from aiprod_components.models.aiprod_v2.linear_code import NEIGHBOURHOOD_SIZE
from aiprod_components.models.aiprod_v2.restorer import CELL_SIDE, NUM_BLOCKS
from aiprod_components.models.aiprod_v2.video_vae import PixelFilter
from aiprod_components.models.configs import (
    AudioStreamConfig,
    AudioVAEConfig,
    BackboneConfig,
    UpsamplerConfig,
    VideoVAEConfig,
    VocoderConfig,
)
from aiprod_components.models.tiny_decoder_file import BLOCKS, TinyDecoderConfig

CAPTION_TOKENS = 128  # assumed length of a caption, in tokens
FLOAT32_BYTES = 4  # bytes per float32 value
Grid = tuple[int, int, int]  # frames, height, width


@dataclass(frozen=True)
class LayerCost:
    """Holds the cost of some layers, for a forward pass over one clip."""

    weights: float = 0  # number of parameters
    flops: float = 0
    activations: float = 0  # bytes of activations that are saved for the backward pass
    num_layers: float = 0  # number of layers; launching each one takes CPU time
    buffers: float = 0  # number of values in untrained buffers
    largest_activation: float = 0  # bytes of the largest single activation

    def __add__(self, other: "LayerCost") -> "LayerCost":
        return LayerCost(
            self.weights + other.weights,
            self.flops + other.flops,
            self.activations + other.activations,
            self.num_layers + other.num_layers,
            self.buffers + other.buffers,
            max(self.largest_activation, other.largest_activation),
        )

    def __mul__(self, times: int) -> "LayerCost":
        return LayerCost(
            times * self.weights,
            times * self.flops,
            times * self.activations,
            times * self.num_layers,
            times * self.buffers,
            self.largest_activation if times else 0,
        )


def _matmul_cost(weights: float, *, positions: float, activations: float = 0) -> LayerCost:
    """Return the cost of a linear layer or a convolution. A multiply-add counts as 2 FLOPs.

    `weights` is the layer's number of parameters, and `positions` the number of tokens or pixels that it computes.
    """
    return LayerCost(weights, 2 * weights * positions, activations, num_layers=1)


def _residual_block_cost(
    width: int, *, kernel: int, positions: int, value_bytes: int, norms: int = 2, padding_factor: float = 1
) -> LayerCost:
    """Count a residual block of two convolutions, each with `width` channels and `kernel` taps (27 for 3x3x3).

    `value_bytes` is the bytes per value in matrix products; the `norms` always compute in float32. `padding_factor` is the factor
    by which padding enlarges a convolution's input.
    """
    size = width * positions
    # Saved for the backward pass: two float32 tensors per norm (one of `value_bytes` bytes where a norm is absent), and
    # the padded input of each convolution.
    activations = size * (norms * 2 * FLOAT32_BYTES + (2 - norms) * value_bytes + 2 * padding_factor * value_bytes)
    return _matmul_cost(kernel * width**2, positions=positions) * 2 + LayerCost(
        activations=activations, num_layers=2, largest_activation=FLOAT32_BYTES * size
    )


def vae_layers(config: VideoVAEConfig, clip: Grid, *, number: int) -> tuple[LayerCost, LayerCost]:
    """Return the costs of the video VAE's encoder and decoder, for a clip of this size. `number` is the bytes per value."""
    pixels = 3 * prod(clip)
    encoder, decoder = _vae_networks(config, clip, number=number) if config.networks else (LayerCost(), LayerCost())
    encoder += LayerCost(activations=FLOAT32_BYTES * pixels)
    decoder += LayerCost(activations=4 * FLOAT32_BYTES * pixels)
    time, space = config.compression
    area = ceil(clip[0] / time) * clip[1] * clip[2]  # the pixels of one frame for each latent frame
    positions = area // space**2
    code = 3 * time * space**2 * config.latent_channels if config.linear_code else 0
    if config.pixel_filter:
        decoder += _pixel_filter(config, cells=area // PixelFilter.SIDE**2, number=number)
    if config.restorer_width:
        decoder += _restorer(config.restorer_width, time=time, cells=area // CELL_SIDE**2, number=number)
        decoder += LayerCost(flops=4 * code * positions)  # `LinearCode.residual`
    encoder += LayerCost(buffers=code, flops=2 * code * positions)
    return encoder, decoder + LayerCost(buffers=NEIGHBOURHOOD_SIZE * code, flops=2 * NEIGHBOURHOOD_SIZE * code * positions)


def _vae_networks(config: VideoVAEConfig, clip: Grid, *, number: int) -> tuple[LayerCost, LayerCost]:
    encoder, decoder = LayerCost(), LayerCost()
    frames, height, width = clip
    channels = 3
    for level, (wide, stride, blocks) in enumerate(zip(config.widths, config.strides, config.residual_blocks, strict=True)):
        given = channels * (frames + 2) * height * width
        frames = ceil(frames / stride[0])
        height = height // stride[1]
        width = width // stride[2]
        positions = frames * height * width
        padded = (frames + 2) / frames
        residual = _residual_block_cost(wide, kernel=27, positions=positions, value_bytes=number, padding_factor=padded) * blocks
        encoder += residual + _matmul_cost(
            channels * wide * 16 * (4 if stride[0] == 2 else 3), positions=positions, activations=number * given
        )
        if level:
            decoder += residual + _matmul_cost(wide * channels * prod(stride), positions=positions, activations=number * wide * positions)
        else:
            last = wide * positions * (2 * FLOAT32_BYTES + (2 + padded) * number)
            decoder += (
                residual
                + _matmul_cost(27 * wide**2, positions=positions)
                + LayerCost(activations=last, largest_activation=FLOAT32_BYTES * wide * positions)
            )
        channels = wide
    positions = frames * height * width
    latents = config.latent_channels
    encoder += _matmul_cost(
        2 * channels * latents, positions=positions, activations=FLOAT32_BYTES * positions * (3 * channels + 4 * latents)
    )
    decoder += _matmul_cost(
        27 * latents * channels + 4 * latents**2, positions=positions, activations=8 * FLOAT32_BYTES * latents * positions
    )
    return encoder, decoder


def _restorer(width: int, *, time: int, cells: int, number: int) -> LayerCost:
    values_per_cell = 3 * time * CELL_SIDE**2
    size = width * cells
    block = _matmul_cost(19 * width**2, positions=cells, activations=6 * (number + FLOAT32_BYTES) * size)
    block += LayerCost(num_layers=3, largest_activation=FLOAT32_BYTES * size)
    ends = _matmul_cost(
        (2 * values_per_cell + 9 * width) * width, positions=cells, activations=number * (values_per_cell * cells + 2 * size)
    )
    return block * NUM_BLOCKS + ends


def _pixel_filter(config: VideoVAEConfig, *, cells: int, number: int) -> LayerCost:
    wide = config.latent_channels // 2
    time, _ = config.compression
    numbers = 3 * time * PixelFilter.SIDE**2
    block = _matmul_cost(27 * wide**2, positions=cells, activations=3 * number * wide * cells) + LayerCost(num_layers=1)
    return block * PixelFilter.BLOCKS + _matmul_cost(2 * numbers * wide, positions=cells, activations=number * (numbers + wide) * cells)


def tiny_decoder_layers(config: TinyDecoderConfig, latents: Grid, *, number: int) -> LayerCost:
    """Count a tiny decoder of the form `super`."""
    positions = prod(latents)
    widths = config.widths
    layers = _matmul_cost(config.grid.channels * widths[0], positions=positions, activations=number * positions * config.grid.channels)
    for wide, following, factor in zip(widths, widths[1:], config.time_factors, strict=False):
        size = number * positions * wide
        layers += (
            _matmul_cost(98 * wide + 12 * wide**2, positions=positions, activations=8 * size)
            + LayerCost(num_layers=5, largest_activation=4 * size)
        ) * BLOCKS
        layers += _matmul_cost(36 * wide * following, positions=positions, activations=size + 8 * number * positions * following)
        layers += _matmul_cost(factor * following**2, positions=4 * positions)
        positions *= 4 * factor
    numbers = 3 * config.patch**2
    size = number * positions * widths[-1]
    compared = 2 * FLOAT32_BYTES * positions * numbers  # the loss keeps these frames and the VAE's
    output = _matmul_cost(9 * widths[-1] * numbers, positions=positions, activations=size + compared)
    return layers + output + LayerCost(largest_activation=size)


def upsampler_layers(config: UpsamplerConfig, low: Grid, *, number: int) -> LayerCost:
    """Count an upsampler that doubles the height and width of these latents."""
    few = prod(low)
    wide = config.width
    latents = config.latent_channels
    many = 4 * few
    mapped = NEIGHBOURHOOD_SIZE * 4 * latents**2 if config.linear_map else 0
    layers = _matmul_cost(27 * latents * wide + 4 * wide**2, positions=few, activations=number * few * (latents + wide))
    layers += _matmul_cost(27 * wide * latents, positions=many, activations=many * (2 * number * wide + 4 * FLOAT32_BYTES * latents))
    for positions in (few, many):
        layers += _residual_block_cost(wide, kernel=27, positions=positions, value_bytes=number) * config.blocks
    if config.vae is not None:
        layers += _frozen_enlargement(config.vae, low, number=number)
    return layers + LayerCost(buffers=mapped, flops=2 * mapped * few)


def _frozen_enlargement(config: VideoVAEConfig, low: Grid, *, number: int) -> LayerCost:
    """Count decoding latents and encoding them at twice the sides, one latent frame at a time and without gradients."""
    time, space = config.compression
    encoder, decoder = vae_layers(config, (time, space * low[1], space * low[2]), number=number)
    return LayerCost(
        flops=low[0] * (decoder.flops + 4 * encoder.flops),
        num_layers=low[0] * decoder.num_layers,
        buffers=encoder.buffers + decoder.buffers + decoder.weights,
        largest_activation=decoder.largest_activation,
    )


def audio_vae_layers(config: AudioVAEConfig, *, latents: int, number: int) -> LayerCost:
    wide = config.width
    frames = latents * 2**config.halvings
    layers = _matmul_cost(
        2 * 3 * 2 * config.bands * wide, positions=frames, activations=frames * (3 * number * wide + 8 * FLOAT32_BYTES * config.bands)
    )
    layers += _matmul_cost(9 * config.latent_channels * wide, positions=latents, activations=2 * number * wide * latents)
    layers += _residual_block_cost(wide, kernel=3, positions=frames, value_bytes=number, norms=1)
    layers += _residual_block_cost(wide, kernel=3, positions=latents, value_bytes=number, norms=1) * 2
    for fewer in (frames // 2**level for level in range(1, config.halvings + 1)):
        layers += _matmul_cost(4 * wide**2, positions=fewer, activations=1.5 * number * wide * fewer) * 2
        for positions in (fewer, 2 * fewer):
            layers += _residual_block_cost(wide, kernel=3, positions=positions, value_bytes=number, norms=1)
    return layers


def vocoder_layers(config: VocoderConfig, *, frames: int, number: int) -> LayerCost:
    """Count the vocoder on both channels of stereo audio."""
    wide = config.width
    positions = 2 * frames
    bins = config.window // 2 + 1
    ends = _matmul_cost(
        wide * (5 * config.bands + bins), positions=positions, activations=positions * (number * wide + 5 * FLOAT32_BYTES * bins)
    )
    return ends + _residual_block_cost(wide, kernel=3, positions=positions, value_bytes=number, norms=1) * config.blocks


def backbone_layers(config: BackboneConfig, *, tokens: int, guides: int = 0) -> LayerCost:
    """Count the linear layers and convolutions of a backbone. `models/activations.py` counts its activations."""
    wide = config.width
    both = tokens + guides
    numbers = config.patch * config.latent_channels
    square = wide**2
    feed_forward = 2 * config.feed_forward * wide**2
    attention = (
        _matmul_cost(6 * square + feed_forward, positions=both)
        + _matmul_cost(2 * square, positions=CAPTION_TOKENS)
        + LayerCost(num_layers=10)
    )
    convolution = _matmul_cost(27 * square, positions=tokens) + _matmul_cost(feed_forward, positions=both) + LayerCost(num_layers=4)
    ends = _matmul_cost(2 * numbers * wide, positions=both) + LayerCost(
        weights=10 * square + wide * (512 + config.text_width + numbers), num_layers=8
    )
    ends += LayerCost(weights=config.pooled_text * config.text_width * wide) + _image_layers(config, tokens=tokens)
    return attention * config.attention_blocks + convolution * config.convolution_blocks + ends


def _image_layers(config: BackboneConfig, *, tokens: int) -> LayerCost:
    if not config.image_layers:
        return LayerCost()
    latents = config.patch * tokens
    cells = CELLS_PER_SIDE**2 * latents
    fine = _matmul_cost(FINE_WIDTH * (2 * 9 * FINE_WIDTH + 4 * CELL_NUMBERS), positions=cells)
    coarse = _matmul_cost(COARSE_WIDTH * (3 * 9 * COARSE_WIDTH + 2 * 4 * FINE_WIDTH), positions=cells / 4)
    bridges = _matmul_cost(2 * config.patch * FEATURES * config.width, positions=tokens)
    code = 2 * config.latent_channels * CELLS_PER_SIDE**2 * CELL_NUMBERS
    modulation = 2 * sum(MODULATED_WIDTHS) * config.width
    return fine + coarse + bridges + LayerCost(weights=modulation, flops=2 * code * latents, num_layers=11, buffers=code)


def attention_flops(config: BackboneConfig, *, tokens: int) -> float:
    return 4 * tokens * (tokens + CAPTION_TOKENS) * config.width * config.attention_blocks


def lora_weights(config: BackboneConfig, *, rank: int, with_convolutions: bool) -> int:
    """Count the factors of a LoRA in all layers of the attention blocks, and perhaps of the others."""
    feed_forward = 2 * (1 + config.feed_forward)
    sides = (13 + feed_forward) * config.attention_blocks + with_convolutions * (28 + feed_forward) * config.convolution_blocks
    of_image = with_convolutions * config.image_layers * (9 + 1) * sum(MODULATED_WIDTHS[:-1])
    return rank * (config.width * sides + of_image)


def bridge_weights(config: AudioStreamConfig) -> tuple[int, int]:
    """Count the parameters of the bridges by which the audio attends to the video, and the video to the audio."""
    video = config.video_width
    audio = config.sound.width
    inner = config.bridge_width
    look = inner // 4 * (video + 3 * POOLED_SIDE**2 * inner) + 2 * inner * (inner + audio)
    listen = inner * (7 * audio + video)
    return config.sound.attention_blocks * look, config.sound.attention_blocks * listen
