# A long round of stage 1, which the shipped weights have not had. What it draws worst comes twice as often: rings, orbits and bounces. Two
# things, patterns and cameras are mixed in from the first step on, since a last round on them makes it forget plain clips.
component: denoiser
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 45000, learning_rate: 1.0e-3, warmup: 0.005, weight_decay: 0.02, ema_decay: 0.9995}
seed: 32
cache: runs/cache
clips:
  - &plain
    size: 64
    num_frames: 33
    count: 50000
    batch: 36
    weight: 15
    mix:
      two_objects: 0.2
      shapes: [ball, square, triangle, star, ring, cross, ring]
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits]
  - {<<: *plain, shown: 1, batch: 96, weight: 1}
  - {size: 64, num_frames: 33, count: 15000, batch: 36, weight: 5, mix: {two_objects: 0.2, patterns: 1.0, cameras: 0.5}}
  - {size: 128, num_frames: 33, count: 3000, batch: 9, weight: 1.4}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3}
sigmas: {mean: 0.9, std: 1.2, highest: 0.06}
given: {first: 0.12, beginning: 0.12, stills: 0.15}
