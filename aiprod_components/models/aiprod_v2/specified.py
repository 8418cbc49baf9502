"""Define the configs of AIPROD v2's networks at the sizes that the model's specification gives.

New models are created with these configs. `models/configs.py` explains the fields.
"Design choices" in `docs/training/own-model.md` lists where a new model departs from the specification.
"""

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
    patch=2,  # neighbouring latents of one row that form a token
    passes_latents=True,  # a skip connection leads from the noisy latents to the output
)
VAE = VideoVAEConfig(
    widths=(64, 128, 256, 512),
    latent_channels=256,
    attention_heads=8,
    attention_window=8,
    residual_blocks=(2, 2, 2, 2),
    linear_code=True,  # the networks learn a residual on top of a linear autoencoder (PCA)
)
# With `linear_map`, the network learns a residual on top of a fitted linear upsampling.
UPSAMPLER = UpsamplerConfig(latent_channels=256, width=512, blocks=4, linear_map=True)
# `window`, `hop` and `bands` describe the spectrogram. The audio VAE halves the spectrogram's frame rate `halvings` times.
AUDIO_VAE = AudioVAEConfig(sample_rate=24_000, window=1024, hop=240, bands=80, latent_channels=64, width=512, halvings=2)
VOCODER = VocoderConfig(sample_rate=24_000, window=1024, hop=240, bands=80, width=512, blocks=4)
AUDIO_STREAM = AudioStreamConfig(
    # `periods` are the shortest and longest wavelength of the rotary embedding, in seconds.
    sound=BackboneConfig(latent_channels=64, width=384, heads=6, attention_blocks=30, convolution_blocks=0, periods=(0.08, 20.0)),
    video_width=BACKBONE.width,
    bridge_width=192,  # the width of the layers that connect the audio backbone to the video backbone
    lag=4.0,  # the audio is denoised later than the video; see `AudioStreamConfig` for the formula
)
# The sizes of google/mt5-base. The tokenizer is "bytes", because mT5's tokenizer comes only with a folder of weights,
# and this config must also work with random weights.
TEXT_ENCODER = TextEncoderConfig(
    tokenizer="bytes", vocabulary=250_112, hidden=768, layers=12, heads=12, head_width=64, feed_forward=2048, max_tokens=512
)
