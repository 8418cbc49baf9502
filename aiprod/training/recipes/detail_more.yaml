# The second round of the LoRA that adds detail: more clips, with all motions, and more steps.
component: detail
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
seed: 10
schedule: {steps: 750, learning_rate: 1.2e-3, warmup: 0.03, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - size: 64
    num_frames: 33
    count: 2000
    mix:
      two_objects: 0.1
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits, spins]
    batch: 8
    weight: 1
captions: {english_share: 0.6, dropout: 0.05, attribute_drop: 0.2, other_motion: 0.3}
sigmas: {mean: 1.2, std: 1.2, highest: 0.15}
given: {first: 0.1, beginning: 0.03, stills: 0}
control: {name: detail, rank: 32, modules: attention_blocks, start_from: detail, noisy: 0.1}
