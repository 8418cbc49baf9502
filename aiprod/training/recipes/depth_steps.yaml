# The second round of the LoRA that follows depth: in the 8 steps of a request, beside the distilled LoRA.
component: depth
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 180, learning_rate: 4.0e-4, warmup: 0.03, weight_decay: 0, ema_decay: 0.95}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 600, batch: 8, weight: 1, mix: {motions: [bounces, orbits, spins, moves left, moves right, moves up, moves down]}}
captions: {english_share: 0.6, dropout: 0, attribute_drop: 0, other_motion: 0.4}
sigmas: {mean: 0.9, std: 1.2}  # not used: a request's levels are
given: {first: 0.15, beginning: 0, stills: 0}
control: {name: depth, rank: 32, modules: attention_blocks, start_from: depth, noisy: 0.15, own_steps: true}
