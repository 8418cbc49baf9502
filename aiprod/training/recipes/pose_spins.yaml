# The second round of the LoRA that follows poses. After the first it finds places but not angles: only things that spin have any.
component: pose
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 1300, learning_rate: 1.5e-3, warmup: 0.02, weight_decay: 0.01, ema_decay: 0.99}
seed: 1
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 800, batch: 8, weight: 3, mix: {motions: [spins, spins, spins, spins, spins, spins, spins, orbits]}}
  - size: 64
    num_frames: 33
    count: 2000
    mix:
      two_objects: 0.1
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits, spins]
    batch: 8
    weight: 2
captions: {english_share: 0.7, dropout: 0.05, attribute_drop: 0.1, other_motion: 0.8}
sigmas: {mean: 1.8, std: 1.0, highest: 0.2}
given: {first: 0.05, beginning: 0, stills: 0}
control: {name: pose, rank: 32, modules: attention_blocks, start_from: pose, noisy: 0.1}
