# Stage 1's LoRA for patterned grounds, and beside it the seven for the camera's moves.
# The shipped weights took their first third with things: 1 and sigmas: {mean: 1.0, std: 1.6, highest: 0.2}.
# Patterns are visible at every noise level below 1, so the network can ignore the prompt there. Some clips therefore train at level 1
# (sigmas.highest). Stage 2 needs its own LoRA, or it erases them.
component: patterns
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 2050, learning_rate: 2.5e-3, warmup: 0.02, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 2000, batch: 12, weight: 1, mix: {patterns: 0.85, cameras: 0.8}}
captions: {english_share: 0.7, dropout: 0.08, attribute_drop: 0.1, no_camera: 0.7}
sigmas: {mean: 1.1, std: 1.2, highest: 0.06}
given: {first: 0.04, beginning: 0.01, stills: 0}
things: 4
shared: {rank: 48, modules: "blocks|enter|leave$|text"}
moves: {rank: 16, modules: "modulation|leave|convolution_blocks.*feed_forward.2"}
