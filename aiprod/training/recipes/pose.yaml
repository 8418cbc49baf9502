# An in-context LoRA that follows poses, from the one for depth. `pose_spins` is its second round.
component: pose
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 1400, learning_rate: 1.5e-3, warmup: 0.02, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - &plain
    size: 64
    num_frames: 33
    count: 2000
    mix:
      two_objects: 0.1
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits, spins]
    batch: 8
    weight: 2
  - {<<: *plain, shown: 13, batch: 18, weight: 1}
captions: {english_share: 0.7, dropout: 0.05, attribute_drop: 0.1, other_motion: 0.6}
sigmas: {mean: 1.5, std: 1.2, highest: 0.15}
given: {first: 0.05, beginning: 0, stills: 0}
control: {name: pose, rank: 32, modules: attention_blocks, start_from: depth, noisy: 0.1}
