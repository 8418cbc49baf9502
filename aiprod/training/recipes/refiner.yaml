# The miniature's stage 2: the denoiser's network at 128x128, on upsampled drafts and the noise levels that refinement visits.
# The shipped weights were trained on plain clips alone, without the patterns, two objects and stills of this mix.
# Trained on noised true latents, it would not learn to correct the upsampler's errors. It starts at noise level 0.4 (AIPROD v2: 0.909),
# since 7 million parameters cannot redraw more.
component: refiner
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 900, learning_rate: 1.2e-3, warmup: 0.02, weight_decay: 0.02, ema_decay: 0.998}
threads: 1
cache: runs/cache
clips:
  - {size: 128, num_frames: 33, count: 2000, batch: 6, weight: 2, half: 24000}
  - {size: 128, num_frames: 33, count: 1200, batch: 6, weight: 1, half: 12000, mix: {two_objects: 0.5, patterns: 0.5}}
  - {size: 128, num_frames: 33, shown: 1, count: 2000, batch: 24, weight: 0.3, half: 24000}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3}
sigmas: {mean: 1.0, std: 1.2}
given: {first: 0.15, beginning: 0.15, stills: 0.2}
drafts: {blur: 0.1, lowest: 0.25, highest: 0.75}
