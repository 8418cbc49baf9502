# The third round of the LoRA that follows depth: as the second, on more clips with all motions.
component: depth
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
seed: 10
schedule: {steps: 170, learning_rate: 4.0e-4, warmup: 0.03, weight_decay: 0, ema_decay: 0.95}
threads: 1
cache: runs/cache
clips:
  - size: 64
    num_frames: 33
    count: 2000
    mix:
      two_objects: 0.1
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits, spins]
    batch: 6
    weight: 1
captions: {english_share: 0.6, dropout: 0, attribute_drop: 0, other_motion: 0.4}
sigmas: {mean: 0.9, std: 1.2}  # not used: a request's levels are
given: {first: 0.15, beginning: 0, stills: 0}
control: {name: depth, rank: 32, modules: attention_blocks, start_from: depth, noisy: 0.15, own_steps: true}
