# Stage 2's LoRA for patterned grounds: without it, the upsampler distorts them and the refiner wipes them out.
# The shipped weights took their first third with things: 1.
component: patterns_refiner
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: refiner
schedule: {steps: 650, learning_rate: 3.0e-3, warmup: 0.02, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - {size: 128, num_frames: 33, count: 300, batch: 3, weight: 1, half: 2000, mix: {patterns: 0.85, cameras: 0.8}}
captions: {english_share: 0.7, dropout: 0, attribute_drop: 0.1, no_camera: 0.7}
sigmas: {mean: 0, std: 1.0, highest: 0.5}
given: {first: 0.06, beginning: 0.03, stills: 0}
drafts: {blur: 0.15, lowest: 0.4, highest: 0.4}
things: 4
shared: {rank: 32, modules: "blocks|enter|leave"}
