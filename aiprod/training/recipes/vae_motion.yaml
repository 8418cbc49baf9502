# Second round of the miniature's video VAE, on crops around moving things. The rest of a 128x128 clip is background, so crops
# show four times as many things in the same time.
component: vae
model:
  widths: [32, 64, 128, 128]
  latent_channels: 64
  attention_heads: 8
  attention_window: 4
  residual_blocks: [1, 1, 2, 2]
start_from: vae
schedule: {steps: 5600, learning_rate: 1.2e-3, warmup: 0.02}
seed: 11
threads: 2
clips:
  - {batch: 16, num_frames: 5, size: 128, crop: 64, weight: 4, final_weight: 4}
  - {batch: 8, num_frames: 9, size: 128, crop: 64, weight: 3, final_weight: 3}
  - {batch: 8, num_frames: 9, size: 64, weight: 1, final_weight: 1}
  - {batch: 2, num_frames: 9, size: 128, weight: 1, final_weight: 1}
  - {batch: 2, num_frames: 33, size: 64, weight: 0.5, final_weight: 0.5}
# Orbits and bounces are the fastest motions, and the first to fail.
mixes:
  - {weight: 6, mix: {}}
  - {weight: 3, mix: {motions: [orbits, bounces]}}
  - {weight: 2, mix: {two_objects: 0.4, patterns: 0.8, cameras: 0.3}}
mse_weight: 1.0
l1_weight: 0.1
kl_weight: 2.0e-5
