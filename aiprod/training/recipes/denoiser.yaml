# The miniature's stage 1: 5 attention and 3 convolution blocks, on clips of 64x64 and, one step in sixteen, 128x128.
# This is the last round, which adds two objects, patterns, stills and given frames. It starts from the existing weights and moves only a
# share of the way to the new ones, since training on new kinds of clips makes the network forget the plain ones.
# To train from scratch: start_from: null, share: 1, 10,000 steps at 1.3e-3 on 24,000 plain clips. With 8,000 it memorizes them.
# Muon for matrices, with AdamW for the rest, learns faster than AdamW alone. Guidance is 3, since higher scales gain nothing.
component: denoiser
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 1950, learning_rate: 7.0e-4, warmup: 0.02, weight_decay: 0.02, ema_decay: 0.999, share: 0.35}
seed: 31
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 8000, batch: 36, weight: 14}
  - {size: 64, num_frames: 33, count: 6000, batch: 36, weight: 6, mix: {two_objects: 0.5, patterns: 0.5}}
  - {size: 64, num_frames: 33, shown: 1, count: 8000, batch: 96, weight: 1}
  - {size: 128, num_frames: 33, count: 1000, batch: 9, weight: 1.4}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3}
sigmas: {mean: 0.7, std: 1.2}
given: {first: 0.12, beginning: 0.12, stills: 0.15}
