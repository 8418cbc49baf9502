# The third round of the LoRA that follows poses: in the 8 steps of a request, where the distilled LoRA holds on to what the prompt says.
component: pose
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 150, learning_rate: 7.0e-4, warmup: 0.03, weight_decay: 0, ema_decay: 0.95}
seed: 2
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 800, batch: 5, weight: 3, mix: {motions: [spins, spins, spins, spins, spins, spins, spins, orbits]}}
  - size: 64
    num_frames: 33
    count: 2000
    mix:
      two_objects: 0.1
      motions: [moves left, moves right, moves up, moves down, bounces, stays still, grows, shrinks, spins, orbits, bounces, orbits, spins]
    batch: 5
    weight: 1
captions: {english_share: 0.7, dropout: 0, attribute_drop: 0, other_motion: 0.8}
sigmas: {mean: 0.9, std: 1.2}  # not used: a request's levels are
given: {first: 0.05, beginning: 0, stills: 0}
control: {name: pose, rank: 32, modules: attention_blocks, start_from: pose, noisy: 0.1, own_steps: true}
