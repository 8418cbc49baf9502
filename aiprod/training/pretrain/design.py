"""Define optional changes to AIPROD v2's networks, for a model that is trained from scratch.

The "specification" is AIPROD v2's original design. "Design choices" in `docs/training/own-model.md` gives the
reason for each change.
"""

from dataclasses import replace

from pydantic import Field

from aiprod_components.files.written_values import Strict
from aiprod_components.models.configs import BackboneConfig, VideoVAEConfig


class Design(Strict):
    """Holds the changes to the networks.

    The defaults follow the specification. They apply when a stored recipe (a run's settings) lacks
    these options. New runs use `RECOMMENDED` instead.
    """

    skip: float = Field(default=0.9, gt=0, le=1)  # weight of each block's input in its residual connection
    cross_gate: bool = False  # give cross-attention a learnt gate that starts at zero
    scaled_input: bool = False  # multiply the backbone's input by its number of blocks
    pixel_filter: bool = False  # sharpen the frames that the VAE's linear (PCA) path decodes; see `PixelFilter`

    @staticmethod
    def of(backbone: BackboneConfig, vae: VideoVAEConfig) -> "Design":
        """Return the design that a trained model's configs have."""
        is_scaled = backbone.input_scale != 1
        return Design(skip=backbone.skip, cross_gate=backbone.cross_gate, scaled_input=is_scaled, pixel_filter=vae.pixel_filter)

    def backbone(self, config: BackboneConfig) -> BackboneConfig:
        """Return a backbone's config with this design applied."""
        scale = config.attention_blocks + config.convolution_blocks if self.scaled_input else 1
        return replace(config, skip=self.skip, cross_gate=self.cross_gate, input_scale=float(scale))

    def vae(self, config: VideoVAEConfig) -> VideoVAEConfig:
        """Return a VAE's config with this design applied."""
        return replace(config, pixel_filter=self.pixel_filter)


RECOMMENDED = Design(skip=1.0, cross_gate=True, scaled_input=True, pixel_filter=True)
