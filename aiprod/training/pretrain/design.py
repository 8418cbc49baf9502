"""Define optional changes to AIPROD v2's networks, for a model that is trained from scratch.

The "specification" is AIPROD v2's original design. "Design choices" in `docs/training/own-model.md` gives the
reason for each change.
"""

from dataclasses import replace
from typing import Self

from pydantic import Field, NonNegativeInt, PositiveInt, model_validator

from aiprod_components.files.written_values import Strict
from aiprod_components.models.configs import BackboneConfig, UpsamplerConfig, VideoVAEConfig

HEAD_WIDTH_MULTIPLE = 8  # which attention kernels need
OPEN_GATE = 0.3
RESTORER_WIDTH = 32
BLOCKS_PER_SCALE = 4  # with open gates, so many blocks need no scaling of their input
VIDEO_FIELDS = {"pooled_text", "absolute_positions", "image_layers", "predicts_clean"}


class Design(Strict):
    """Holds the changes to the networks.

    The defaults follow the specification. They apply when a stored recipe (a run's settings) lacks
    these options. New runs use `RECOMMENDED` instead.
    """

    skip: float = Field(default=0.9, gt=0, le=1)  # weight of each block's input in its residual connection
    cross_gate: bool = False  # give cross-attention a learnt gate that starts at zero
    scaled_input: bool = False  # multiply the backbone's input by its number of blocks
    pixel_filter: bool = False  # sharpen the frames that the VAE's linear (PCA) path decodes; see `PixelFilter`
    restorer: bool = False  # restore the detail of those frames, also in the upsampler; see `Restorer`
    vae_networks: bool = True  # give the VAE the specification's encoder and decoder, beside its linear path
    open_gates: bool = False  # let the blocks of the denoiser count from the first step, and scale its input by a quarter as much
    # These four are for the denoiser and the refiner, and `BackboneConfig` explains them.
    pooled_text: bool = False
    absolute_positions: bool = False
    image_layers: bool = False
    predicts_clean: bool = False

    @model_validator(mode="after")
    def _has_a_vae_that_learns(self) -> Self:
        if not self.restorer and not self.vae_networks:
            raise ValueError("without design.restorer and design.vae_networks, the VAE has no layers to train; set either to true")
        return self

    @staticmethod
    def of(backbone: BackboneConfig, vae: VideoVAEConfig) -> "Design":
        """Return the design that a trained model's configs have."""
        is_open = backbone.initial_gate > 0
        blocks = backbone.attention_blocks + backbone.convolution_blocks
        return Design(
            skip=backbone.skip,
            cross_gate=backbone.cross_gate,
            scaled_input=backbone.input_scale != 1 or (is_open and blocks <= BLOCKS_PER_SCALE),
            open_gates=is_open,
            pixel_filter=vae.pixel_filter,
            restorer=vae.restorer_width > 0,
            vae_networks=vae.networks,
            **{name: getattr(backbone, name) for name in VIDEO_FIELDS},
        )

    def backbone(self, config: BackboneConfig) -> BackboneConfig:
        """Return a backbone's config with what this design says of video and audio alike."""
        scale = config.attention_blocks + config.convolution_blocks if self.scaled_input else 1
        return replace(config, skip=self.skip, cross_gate=self.cross_gate, input_scale=float(scale))

    def video_backbone(self, config: BackboneConfig) -> BackboneConfig:
        """Return the config of a denoiser or a refiner with this design applied."""
        config = replace(self.backbone(config), **self.model_dump(include=VIDEO_FIELDS))
        if not self.open_gates:
            return config
        return replace(config, initial_gate=OPEN_GATE, input_scale=max(config.input_scale / BLOCKS_PER_SCALE, 1.0))

    def vae(self, config: VideoVAEConfig) -> VideoVAEConfig:
        """Return a VAE's config with this design applied."""
        restorer_width = RESTORER_WIDTH if self.restorer else 0
        return replace(config, pixel_filter=self.pixel_filter, restorer_width=restorer_width, networks=self.vae_networks)

    def upsampler(self, config: UpsamplerConfig, vae: VideoVAEConfig) -> UpsamplerConfig:
        """Return an upsampler's config with this design applied. A linear map would lose what the restorer gains."""
        if not self.restorer:
            return config
        return replace(config, linear_map=False, vae=replace(self.vae(vae), pixel_filter=False, networks=False))


class Dimensions(Strict):
    """Holds the dimensions of the denoiser and the refiner."""

    width: PositiveInt
    heads: PositiveInt
    attention_blocks: int = Field(ge=2)
    convolution_blocks: NonNegativeInt

    @staticmethod
    def of(backbone: BackboneConfig) -> "Dimensions":
        return Dimensions(**{name: getattr(backbone, name) for name in Dimensions.model_fields})

    @model_validator(mode="after")
    def _has_whole_heads(self) -> Self:
        if self.width % (HEAD_WIDTH_MULTIPLE * self.heads):
            multiple = HEAD_WIDTH_MULTIPLE * self.heads
            raise ValueError(f"dimensions.width must be a multiple of {multiple} for {self.heads} heads, got {self.width}; change either")
        return self


RECOMMENDED = Design(
    skip=1.0,
    cross_gate=True,
    scaled_input=True,
    restorer=True,
    open_gates=True,
    pooled_text=True,
    absolute_positions=True,
    image_layers=True,
    predicts_clean=True,
)
