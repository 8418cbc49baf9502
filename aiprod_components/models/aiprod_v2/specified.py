"""Define the sizes of AIPROD v2's networks as its specification gives them. New models are created with these configs."""

from aiprod_components.models.configs import (
    AudioStreamConfig,
    AudioVAEConfig,
    BackboneConfig,
    TextEncoderConfig,
    UpsamplerConfig,
    VideoVAEConfig,
    VocoderConfig,
)

BACKBONE = BackboneConfig(
    latent_channels=256,
    width=768,
    heads=12,
    attention_blocks=30,
    convolution_blocks=18,
    patch=2,
    passes_latents=True,
)
VAE = VideoVAEConfig(
    widths=(64, 128, 256, 512),
    latent_channels=256,
    attention_heads=8,
    attention_window=8,
    residual_blocks=(2, 2, 2, 2),
    linear_code=True,
)
UPSAMPLER = UpsamplerConfig(latent_channels=256, width=512, blocks=4, linear_map=True)
AUDIO_VAE = AudioVAEConfig(sample_rate=24_000, window=1024, hop=240, bands=80, latent_channels=64, width=512, halvings=2)
VOCODER = VocoderConfig(sample_rate=24_000, window=1024, hop=240, bands=80, width=512, blocks=4)
AUDIO_STREAM = AudioStreamConfig(
    sound=BackboneConfig(latent_channels=64, width=384, heads=6, attention_blocks=30, convolution_blocks=0, periods=(0.08, 20.0)),
    video_width=BACKBONE.width,
    bridge_width=192,
    lag=4.0,
)
# The sizes of google/mt5-base. The tokenizer is "bytes", because mT5's own comes only with a folder of weights, and
# this config must also work with random weights.
TEXT_ENCODER = TextEncoderConfig(
    tokenizer="bytes", vocabulary=250_112, hidden=768, layers=12, heads=12, head_width=64, feed_forward=2048, max_tokens=512
)
