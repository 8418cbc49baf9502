# An in-context LoRA that follows depth. It goes on from the one for motion. It then went on from itself, with
# control.start_from=depth schedule.steps=200 schedule.learning_rate=6e-4, and then with depth_steps.yaml.
component: depth
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 260, learning_rate: 8.0e-4, warmup: 0.03, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 600, batch: 16, weight: 1, mix: {motions: [bounces, orbits, spins, moves left, moves right, moves up, moves down]}}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3, other_motion: 0.4}
sigmas: {mean: 0.9, std: 1.2}
given: {first: 0.3, beginning: 0.05, stills: 0}
control: {name: depth, rank: 32, modules: attention_blocks, start_from: flow, noisy: 0.15}
