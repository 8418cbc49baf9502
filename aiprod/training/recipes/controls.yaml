# One in-context LoRA for several controls: what a reference looks like says which of them it is.
# Controls also train on their own 8-step trajectories (control.own_steps), or they never see their own errors. They run on top of the
# distilled LoRA, which follows edges better than guided sampling.
component: controls
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 360, learning_rate: 1.0e-3, warmup: 0.03, weight_decay: 0.01, ema_decay: 0.99}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 600, batch: 16, weight: 1, mix: {motions: [bounces, orbits, spins, moves left, moves right, moves up, moves down]}}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3, other_motion: 0.4}
sigmas: {mean: 0.9, std: 1.2}
given: {first: 0.3, beginning: 0.05, stills: 0}
control: {name: flow+detail+pose, rank: 32, modules: attention_blocks, start_from: canny, noisy: 0.15}
